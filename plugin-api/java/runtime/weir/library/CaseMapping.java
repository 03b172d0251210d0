package weir.library;

import java.util.Locale;
import weir.library.java.lang.CharacterPatch;

/** Changes and ignores the case of strings. The JDK's code for this depends on how its strings are stored. */
public final class CaseMapping {
    private static final char CAPITAL_DOTTED_I = 0x130;
    private static final char COMBINING_DOT = 0x307;
    private static final char CAPITAL_SIGMA = 0x3a3;
    private static final char FINAL_SIGMA = 0x3c2;
    /** Characters that end a word wherever they are. */
    private static final String SEPARATORS = " \t\n\r!()/:;<=>?[]{|}";

    private CaseMapping() {
    }

    /** Returns {@code text} itself if nothing changes. */
    public static String toUpperCase(String text) {
        var result = new StringBuilder(text.length());
        for (int i = 0; i < text.length();) {
            int codePoint = text.codePointAt(i);
            i += Character.charCount(codePoint);
            int upper = CharacterPatch.toUpperCaseEx(codePoint);
            if (upper >= 0) {
                result.appendCodePoint(upper);
            } else {
                result.append(CharacterPatch.toUpperCaseCharArray(codePoint));
            }
        }
        return text.contentEquals(result) ? text : result.toString();
    }

    /** Returns {@code text} itself if nothing changes. */
    public static String toLowerCase(String text) {
        var result = new StringBuilder(text.length());
        for (int i = 0; i < text.length();) {
            int codePoint = text.codePointAt(i);
            if (codePoint == CAPITAL_DOTTED_I) {
                result.append('i').append(COMBINING_DOT);
            } else if (codePoint == CAPITAL_SIGMA && isCased(text, i, -1) && !isCased(text, i, 1)) {
                result.append(FINAL_SIGMA);
            } else {
                result.appendCodePoint(Character.toLowerCase(codePoint));
            }
            i += Character.charCount(codePoint);
        }
        return text.contentEquals(result) ? text : result.toString();
    }

    /** Fails the message for the three languages that have rules of their own. */
    public static void checkLanguage(Locale locale) {
        var language = locale.getLanguage();
        if (language.equals("tr") || language.equals("az") || language.equals("lt")) {
            throw Messages.missing("case mapping for the language '" + language + "'");
        }
    }

    /** Compares two ranges of the same length without regard to case. */
    public static int compare(String a, int aStart, String b, int bStart, int length) {
        for (int i = 0; i < length; i++) {
            if (a.charAt(aStart + i) != b.charAt(bStart + i)) {
                int difference = fold(a, aStart + i, i > 0) - fold(b, bStart + i, i > 0);
                if (difference != 0) {
                    return difference;
                }
            }
        }
        return 0;
    }

    /** Compares without regard to the case of ASCII letters, and without the Unicode tables. */
    public static boolean equalsInAscii(String a, String b) {
        return a.length() == b.length() && shiftAscii(a, 'A', 'a').equals(shiftAscii(b, 'A', 'a'));
    }

    /** Replaces the 26 letters that start at {@code from} with those that start at {@code to}. */
    public static String shiftAscii(String text, char from, char to) {
        var chars = text.toCharArray();
        for (int i = 0; i < chars.length; i++) {
            if (chars[i] >= from && chars[i] < from + 26) {
                chars[i] = (char) (chars[i] - from + to);
            }
        }
        return new String(chars);
    }

    /** Folds the code point to which the character at {@code index} belongs. */
    private static int fold(String text, int index, boolean mayLookBack) {
        boolean second = mayLookBack && Character.isLowSurrogate(text.charAt(index));
        int codePoint = second ? text.codePointBefore(index + 1) : text.codePointAt(index);
        return Character.toLowerCase(Character.toUpperCase(codePoint));
    }

    /** Whether the word has a cased letter next to a sigma. The JDK finds words with a break iterator. */
    private static boolean isCased(String text, int sigma, int direction) {
        int index = sigma + direction;
        if (index < 0 || index >= text.length() || SEPARATORS.indexOf(text.charAt(index)) >= 0) {
            return false;
        }
        char c = text.charAt(index);
        if (c == '.' || c == ',') {
            int next = index + direction;
            if (next < 0 || next >= text.length() || text.charAt(next) == ' ') {
                return false;
            }
        } else if (Character.toLowerCase(c) != Character.toUpperCase(c) && Character.isLetter(c)) {
            return true;
        }
        throw Messages.missing("the rule for a capital sigma next to '" + c + "'");
    }
}
