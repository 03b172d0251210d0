package weir.library.java.util;

import java.util.Locale;
import weir.library.CaseMapping;
import weir.library.Messages;
import weir.library.StandIn;

/** A locale without scripts or extensions. The default is that of the United States. */
@StandIn
final class LocalePatch implements Cloneable {
    public static final LocalePatch ROOT = of("");
    public static final LocalePatch ENGLISH = of("en");
    public static final LocalePatch FRENCH = of("fr");
    public static final LocalePatch GERMAN = of("de");
    public static final LocalePatch ITALIAN = of("it");
    public static final LocalePatch JAPANESE = of("ja");
    public static final LocalePatch KOREAN = of("ko");
    public static final LocalePatch CHINESE = of("zh");
    public static final LocalePatch SIMPLIFIED_CHINESE = of("zh", "CN");
    public static final LocalePatch TRADITIONAL_CHINESE = of("zh", "TW");
    public static final LocalePatch FRANCE = of("fr", "FR");
    public static final LocalePatch GERMANY = of("de", "DE");
    public static final LocalePatch ITALY = of("it", "IT");
    public static final LocalePatch JAPAN = of("ja", "JP");
    public static final LocalePatch KOREA = of("ko", "KR");
    public static final LocalePatch UK = of("en", "GB");
    public static final LocalePatch US = of("en", "US");
    public static final LocalePatch CANADA = of("en", "CA");
    public static final LocalePatch CANADA_FRENCH = of("fr", "CA");
    public static final LocalePatch CHINA = SIMPLIFIED_CHINESE;
    public static final LocalePatch PRC = SIMPLIFIED_CHINESE;
    public static final LocalePatch TAIWAN = TRADITIONAL_CHINESE;

    private final String language;
    private final String country;

    LocalePatch(String language) {
        this(language, "");
    }

    LocalePatch(String language, String country) {
        this.language = CaseMapping.shiftAscii(language, 'A', 'a');
        this.country = CaseMapping.shiftAscii(country, 'a', 'A');
    }

    public static LocalePatch of(String language) {
        return new LocalePatch(language);
    }

    public static LocalePatch of(String language, String country) {
        return new LocalePatch(language, country);
    }

    public static LocalePatch forLanguageTag(String tag) {
        if (tag.length() == 2 && isLetters(tag)) {
            return of(tag);
        }
        if (tag.length() == 5 && tag.charAt(2) == '-' && isLetters(tag.substring(0, 2) + tag.substring(3))) {
            return of(tag.substring(0, 2), tag.substring(3));
        }
        throw Messages.missing("the locale '" + tag + "'");
    }

    public static LocalePatch getDefault() {
        return US;
    }

    public static LocalePatch getDefault(Locale.Category category) {
        return US;
    }

    public String getLanguage() {
        return language;
    }

    public String getCountry() {
        return country;
    }

    public String getScript() {
        return "";
    }

    public String getVariant() {
        return "";
    }

    public boolean hasExtensions() {
        return false;
    }

    public LocalePatch stripExtensions() {
        return this;
    }

    public String getUnicodeLocaleType(String key) {
        return null;
    }

    public String toLanguageTag() {
        return (language.isEmpty() ? "und" : language) + (country.isEmpty() ? "" : "-" + country);
    }

    @Override
    public String toString() {
        return country.isEmpty() ? language : language + "_" + country;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof LocalePatch locale && language.equals(locale.language)
                && country.equals(locale.country);
    }

    @Override
    public int hashCode() {
        return 31 * language.hashCode() + country.hashCode();
    }

    @Override
    public Object clone() {
        return of(language, country);
    }

    private static boolean isLetters(String text) {
        for (int i = 0; i < text.length(); i++) {
            if ((text.charAt(i) | 0x20) < 'a' || (text.charAt(i) | 0x20) > 'z') {
                return false;
            }
        }
        return true;
    }
}
