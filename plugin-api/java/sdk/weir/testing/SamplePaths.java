package weir.testing;

import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalDouble;
import java.util.OptionalLong;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import weir.Json;
import weir.internal.Paths;
import weir.internal.Utf8;

/** Payload paths in unit tests, where there is no host. They follow the cases in weir's {@code paths.tsv}. */
final class SamplePaths {
    private static final int MAX_NAMES = 32;
    private static final int MAX_DOUBLE_DIGITS = 17;

    private static final String STRING = "\"(?:[^\"\\\\]++|\\\\.)*+\"";
    private static final String QUOTED = "\\[[ \t\r\n]*(" + STRING + ")]";
    private static final String PLAIN = "[^\\p{IsWhite_Space}.\\[\\]*\"']+";
    private static final Pattern STEP = Pattern.compile(QUOTED + "|" + PLAIN);
    private static final Pattern PATH = Pattern.compile("(%1$s|%2$s)(%1$s|\\.%2$s)*".formatted(QUOTED, PLAIN));

    /** What weir reads beyond standard JSON: names that are bare numbers, and Python's words for some doubles. */
    private static final Pattern EXTENSIONS =
            Pattern.compile(STRING + "|(-?\\d[\\d.eE+-]*)(?=\\s*:)|(NaN|-?Infinity)");
    /** The numbers that stand for those words while a payload is parsed. */
    private static final Map<String, String> STAND_INS =
            Map.of("NaN", "7e77777", "Infinity", "8e88888", "-Infinity", "9e99999");

    private SamplePaths() {
    }

    /** Returns the value of a path in a JSON document. Throws where weir would fail the message. */
    static Object valueAt(Paths.Declaration path, byte[] document) {
        List<String> names = names(path.path());
        Json value = parse(document, path.type());
        for (String name : names) {
            value = value.get(name);
        }
        boolean isPresent = value.isPresent();
        return switch (path.type()) {
            case TEXT -> isPresent ? wellFormed(value.asString()) : null;
            case I64 -> isPresent ? OptionalLong.of(exactLong(value)) : OptionalLong.empty();
            case F64 -> isPresent ? OptionalDouble.of(exactDouble(value)) : OptionalDouble.empty();
            case BOOL -> isPresent ? Optional.of(value.asBoolean()) : Optional.empty();
            case JSON -> isPresent ? checked(value) : Json.parse("null");
        };
    }

    private static List<String> names(String path) {
        List<String> names = new ArrayList<>();
        boolean isValid = PATH.matcher(path).matches();
        for (Matcher step = STEP.matcher(path); isValid && step.find();) {
            try {
                names.add(step.group(1) == null ? step.group() : wellFormed(Json.parse(step.group(1)).asString()));
            } catch (IllegalArgumentException error) {
                throw new IllegalArgumentException("invalid path " + path, error);
            }
            isValid = !step.group().equals("$") && names.size() <= MAX_NAMES;
        }
        if (!isValid) {
            throw new IllegalArgumentException("invalid path " + path);
        }
        return names;
    }

    private static Json parse(byte[] document, Paths.Type type) {
        String text = Utf8.decode(document);
        if (text == null) {
            throw new IllegalArgumentException("the payload is not UTF-8");
        }
        Matcher tokens = EXTENSIONS.matcher(text.replaceFirst("^\uFEFF", ""));
        return Json.parse(tokens.replaceAll(token -> standard(token, type)));
    }

    /** Returns the replacement for a match of {@link #EXTENSIONS}. */
    private static String standard(MatchResult token, Paths.Type type) {
        if (token.group(1) != null || token.group(2) != null && type == Paths.Type.JSON) {
            return "\"$0\"";
        }
        return token.group(2) == null ? "$0" : " " + STAND_INS.get(token.group(2)) + " ";
    }

    private static String wellFormed(String text) {
        if (!StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
            throw new IllegalArgumentException("a string has a lone surrogate");
        }
        return text;
    }

    private static double finite(Json number) {
        if (Double.isInfinite(number.asDouble())) {
            throw new IllegalArgumentException(number + " is out of range");
        }
        return number.asDouble();
    }

    /** Returns a value, if weir can decode all of it. */
    private static Json checked(Json value) {
        switch (value.type()) {
            case NUMBER -> finite(value);
            case STRING -> wellFormed(value.asString());
            case ARRAY -> value.asList().forEach(SamplePaths::checked);
            case OBJECT -> value.asMap().forEach((name, member) -> {
                wellFormed(name);
                checked(member);
            });
            default -> { }
        }
        return value;
    }

    private static boolean isLong(Json number) {
        return number.toString().replaceAll("^[-0.]+|\\.|[eE].*", "").length() > MAX_DOUBLE_DIGITS;
    }

    /** Returns whether a number is an integer whose digits weir keeps. It reads others as doubles. */
    private static boolean isWhole(Json number) {
        return number.toString().matches(isLong(number) ? "-?\\d+(\\.0+)?" : "-?\\d+");
    }

    private static long exactLong(Json value) {
        if (isWhole(value)) {
            return value.asLong();
        }
        double number = value.asDouble();
        if (isLong(value) || number != Math.rint(number) || Math.abs(number) >= 0x1p53) {
            throw new IllegalArgumentException(value + " is not an exact integer");
        }
        return (long) number;
    }

    private static double exactDouble(Json value) {
        for (Map.Entry<String, String> word : STAND_INS.entrySet()) {
            if (word.getValue().equals(value.toString())) {
                return Double.parseDouble(word.getKey());
            }
        }
        double number = finite(value);
        if (isWhole(value) && value.asDecimal().compareTo(new BigDecimal(number)) != 0
                && value.asDecimal().compareTo(BigDecimal.valueOf(number)) != 0) {
            throw new IllegalArgumentException(value + " has more digits than a double");
        }
        return number;
    }
}
