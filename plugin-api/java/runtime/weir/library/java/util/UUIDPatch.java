package weir.library.java.util;

/** The JDK's code for this depends on how its strings are stored. */
final class UUIDPatch {
    private long mostSigBits;
    private long leastSigBits;

    @Override
    public String toString() {
        var text = new StringBuilder();
        for (int i = 0; i < 32; i++) {
            if (i == 8 || i == 12 || i == 16 || i == 20) {
                text.append('-');
            }
            long bits = i < 16 ? mostSigBits : leastSigBits;
            text.append(Character.forDigit((int) (bits >>> 60 - 4 * (i & 15)) & 15, 16));
        }
        return text.toString();
    }
}
