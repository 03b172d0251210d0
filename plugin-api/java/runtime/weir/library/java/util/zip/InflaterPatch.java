package weir.library.java.util.zip;

import java.util.zip.DataFormatException;
import weir.library.Added;

/** Treats a lack of input as the JDK does, and not as damaged data. */
final class InflaterPatch {
    /** TeaVM's message for zlib's {@code Z_BUF_ERROR}. */
    private static final String NO_PROGRESS = "Error occurred: -5";
    @Added
    private boolean outputWasFull;

    public int inflate(byte[] output, int start, int length) throws DataFormatException {
        if (needsInput() && !outputWasFull) {
            return 0;
        }
        int count = 0;
        try {
            count = inflateOriginal(output, start, length);
        } catch (DataFormatException error) {
            if (!NO_PROGRESS.equals(error.getMessage())) {
                throw error;
            }
        }
        outputWasFull = count == length && !finished();
        return count;
    }

    public native boolean finished();

    public native boolean needsInput();

    boolean hasPendingOutput() {
        return outputWasFull;
    }

    private native int inflateOriginal(byte[] output, int start, int length) throws DataFormatException;
}
