package weir.compiler.library;

import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;

/** The tables that say what the class library consists of. All class names are internal names. */
final class Catalog {
    /** The classes that are read from the JDK. TeaVM supplies the others, as far as it has them. */
    static final Pattern FROM_JDK = classes(
            "java/(?!lang/NullPointerException).*(Exception|Error)",
            "java/io/(ByteArray|Sequence|)InputStream",
            "java/lang/(Appendable|CharSequence|Character|CharacterData\\w*|FdLibm|Iterable|Math|Number|StrictMath)",
            "java/lang/(Byte|Long|Short)\\$\\w+Cache",
            "java/(math|text|time|time/\\w+|nio/charset)/\\w+",
            "java/net/(URI|URLDecoder|URLEncoder)",
            "java/util/(?!ServiceLoader)\\w+",
            "java/util/(function|random|regex|stream)/\\w+",
            "java/util/concurrent/(ConcurrentMap|CopyOnWrite\\w+|TimeUnit)",
            "java/util/zip/(Checked|GZIP|Inflater)InputStream",
            "jdk/internal/access/JavaNetUriAccess",
            "jdk/internal/math/\\w+",
            "jdk/internal/util/(ArraysSupport|DateTimeHelper|DecimalDigits|HexDigits|ImmutableBitSetPredicate)",
            "jdk/internal/util/(NullableKeyValueHolder|random/\\w+)",
            "sun/nio/cs/(ISO_8859_1|US_ASCII|UTF_\\w+|Unicode\\w*|Surrogate|HistoricallyNamedCharset)",
            "sun/util/calendar/(?!LocalGregorian)\\w+");

    /** The classes that neither source supplies, because they need threads, files or data that a component lacks. */
    static final Pattern ABSENT = classes(
            "java/io/(Console|File(|InputStream|OutputStream|Reader|Writer)|RandomAccessFile)",
            "java/lang/Character\\$Unicode(Block|Script)",
            "java/net/(HttpURLConnection|URLConnection)",
            "java/nio/(file|channels)/.*",
            "java/text/(\\w*(BreakIterator|Collat)\\w*|Bidi|CompactNumberFormat|ListFormat|Normalizer)",
            "java/time/chrono/(Hijrah|Japanese|Minguo|ThaiBuddhist)\\w+",
            "java/util/(ArrayPrefixHelpers|ArraysParallelSortHelpers|JapaneseImperialCalendar|Timer)",
            "java/util/(\\w*ResourceBundle|DualPivotQuicksort\\$(Sorter|\\w*Merger)|Locale\\$(?!Category)\\w+)",
            "java/util/(random/RandomGeneratorFactory|(stream/)?Tripwire)",
            "java/util/concurrent/(ArrayBlockingQueue|LinkedBlockingDeque)",
            "java/util/stream/[\\w$]*(Task|GathererOp|Gatherers)");

    /** What applications may use, but the JDK's classes would only use to reach parts of the JDK that are absent. */
    static final Pattern HIDDEN_FROM_JDK = classes(
            "java/lang/(ClassLoader|Runtime|Thread|invoke/\\w+|reflect/(?!Array)\\w+)",
            "java/net/(InetAddress|URL)",
            "java/util/(Currency|ServiceLoader)");

    /** Methods that do not exist. A call fails the build if it is the application's, and the message if the JDK's. */
    static final Set<String> REMOVED = members(Map.ofEntries(
            Map.entry("java/lang/Character", "<clinit> getName codePointOf"),
            Map.entry("java/lang/Math", "<clinit>"),
            Map.entry("java/lang/Object", "wait notify notifyAll"),
            Map.entry("java/lang/Thread", "start join sleep holdsLock"),
            Map.entry("java/math/BigInteger$RecursiveOp", "<clinit> fork"),
            Map.entry("java/nio/ByteBuffer", "allocateDirect"),
            Map.entry("java/nio/charset/Charset", "<clinit> availableCharsets"),
            Map.entry("java/text/DateFormat", "getInstance getDateInstance getTimeInstance getDateTimeInstance"),
            Map.entry("java/text/NumberFormat", "getCurrencyInstance getCompactNumberInstance"),
            Map.entry("java/time/Clock", "<clinit>"),
            Map.entry("java/time/format/DateTimeFormatter", "ofLocalizedDate ofLocalizedTime ofLocalizedDateTime"),
            Map.entry("java/util/Collection", "parallelStream"),
            // It would add calendars and time zones to every filter that formats anything.
            Map.entry("java/util/Formatter$FormatSpecifier", "printDateTime"),
            Map.entry("java/util/Locale", "getDisplayName"),
            Map.entry("java/util/Random", "<clinit>"),
            Map.entry("java/util/UUID", "nameUUIDFromBytes"),
            Map.entry("jdk/internal/util/ArraysSupport", "<clinit>"),
            Map.entry("sun/util/locale/provider/CalendarDataUtility",
                    "retrieveJavaTimeFieldValueName retrieveJavaTimeFieldValueNames")));

    /**
     * Methods for which TeaVM would answer that there is nothing. A call fails the message and not the build, because
     * many libraries have a path to one that they rarely take.
     */
    static final Set<String> REFLECTION = members(Map.of("java/lang/Class", "forName newInstance getGenericInterfaces "
            + "getField getFields getDeclaredField getDeclaredFields getMethod getMethods getDeclaredMethod "
            + "getDeclaredMethods getConstructor getConstructors getDeclaredConstructor getDeclaredConstructors"));

    /** Methods of the JDK that replace or complete those of a class that does not come from the JDK. */
    static final Set<String> BORROWED = members(Map.of(
            "java/lang/Byte", "parseByte decode valueOf compare compareTo compareUnsigned toUnsignedInt toUnsignedLong",
            "java/lang/Short", "parseShort decode valueOf compare compareTo compareUnsigned toUnsignedInt "
                    + "toUnsignedLong reverseBytes",
            "java/lang/Integer", "parseInt parseUnsignedInt decode compress expand",
            "java/lang/Long", "parseLong parseUnsignedLong decode valueOf compress expand",
            "java/lang/Float", "parseFloat toString toHexString compare sum min max",
            "java/lang/Double", "parseDouble toString toHexString compare",
            "java/lang/String", "indent stripIndent transform translateEscapes",
            "sun/nio/cs/StandardCharsets", "aliases_US_ASCII aliases_ISO_8859_1 aliases_UTF_8 aliases_UTF_16 "
                    + "aliases_UTF_16BE aliases_UTF_16LE aliases_UTF_32 aliases_UTF_32BE aliases_UTF_32LE"));

    /** Static fields that the JDK's code reads as constants, so that their classes need no initializer. */
    static final Map<String, Object> CONSTANTS = Map.of(
            "java/lang/Math.negativeZeroFloatBits", (long) Float.floatToRawIntBits(-0f),
            "java/lang/Math.negativeZeroDoubleBits", Double.doubleToRawLongBits(-0d),
            "java/lang/Throwable.jfrTracing", 0,
            "java/util/Tripwire.ENABLED", 0,
            "java/util/stream/Tripwire.ENABLED", 0);

    /** Classes that the library's code names, and those that it gets instead. */
    static final Map<String, String> ALIASES = Map.of(
            "org/teavm/classlib/java/nio/charset/impl/TUTF8Charset", "sun/nio/cs/UTF_8");

    /** The classes that read the JDK's file of time zones. */
    static final Pattern ZONE_READERS =
            classes("java/time/zone/TzdbZoneRulesProvider", "sun/util/calendar/ZoneInfoFile");

    /** {@link #ALIASES} for {@link #ZONE_READERS}. */
    static final Map<String, String> ZONE_ALIASES = Map.of(
            "java/io/File", "weir/library/ZoneFile",
            "java/io/FileInputStream", "weir/library/ZoneFile$Input",
            "java/lang/System", "weir/library/ZoneFile");

    private static final List<String> PLATFORM_PACKAGES = List.of("java/", "jdk/", "sun/");

    private Catalog() {
    }

    /** Whether the name is one that only the JDK may define. */
    static boolean isPlatform(String name) {
        return PLATFORM_PACKAGES.stream().anyMatch(name::startsWith);
    }

    /** Whether the class belongs to the extension or its dependencies. */
    static boolean isApplication(String name) {
        return !isPlatform(name) && !name.startsWith("org/teavm/") && !name.startsWith("weir/");
    }

    /** Each pattern also matches the nested classes. */
    private static Pattern classes(String... patterns) {
        return Pattern.compile("(?:" + String.join("|", patterns) + ")(?:\\$.*)?");
    }

    /** Returns {@code CLASS.NAME} for each of the names, which are separated by spaces. */
    private static Set<String> members(Map<String, String> namesByClass) {
        var members = new HashSet<String>();
        namesByClass.forEach((owner, names) -> {
            for (var name : names.split(" ")) {
                members.add(owner + "." + name);
            }
        });
        return members;
    }
}
