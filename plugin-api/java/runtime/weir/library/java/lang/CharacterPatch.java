package weir.library.java.lang;

/** Reads digits without the Unicode tables, which would otherwise be part of every filter that parses a number. */
public final class CharacterPatch {
    /** The zero of each run of ten decimal digits above ASCII. */
    private static final String ZEROS = "\u0660\u06f0\u07c0\u0966\u09e6\u0a66\u0ae6\u0b66\u0be6\u0c66\u0ce6\u0d66\u0de6"
            + "\u0e50\u0ed0\u0f20\u1040\u1090\u17e0\u1810\u1946\u19d0\u1a80\u1a90\u1b50\u1bb0\u1c40\u1c50\ua620\ua8d0"
            + "\ua900\ua9d0\ua9f0\uaa50\uabf0\uff10";
    private static final int FULL_WIDTH_OFFSET = 0xfee0;

    private CharacterPatch() {
    }

    /** See {@link Character#digit(char, int)}. */
    public static int digit(char c, int radix) {
        int value = c >= '0' && c <= '9' ? c - '0' : otherDigit(c);
        return value < radix && radix >= Character.MIN_RADIX && radix <= Character.MAX_RADIX ? value : -1;
    }

    /** Returns a negative number if the upper case has several characters. */
    public static native int toUpperCaseEx(int codePoint);

    /** Returns an upper case of several characters. */
    public static native char[] toUpperCaseCharArray(int codePoint);

    private static int otherDigit(char c) {
        int letter = (c > FULL_WIDTH_OFFSET ? c - FULL_WIDTH_OFFSET : c) | 0x20;
        if (letter >= 'a' && letter <= 'z') {
            return letter - 'a' + 10;
        }
        for (int i = 0; i < ZEROS.length() && c >= ZEROS.charAt(i); i++) {
            if (c - ZEROS.charAt(i) < 10) {
                return c - ZEROS.charAt(i);
            }
        }
        return -1;
    }
}
