package weir.library.java.nio;

import java.util.Objects;

/** Corrects access to a long by its index: TeaVM's read moves the position, and its write checks only four bytes. */
final class ByteBufferImplPatch {
    private int position;
    private int limit;

    public long getLong(int index) {
        int before = position;
        long value = getLongOriginal(index);
        position = before;
        return value;
    }

    public ByteBufferPatch putLong(int index, long value) {
        Objects.checkFromIndexSize(index, Long.BYTES, limit);
        return putLongOriginal(index, value);
    }

    private native long getLongOriginal(int index);

    private native ByteBufferPatch putLongOriginal(int index, long value);
}
