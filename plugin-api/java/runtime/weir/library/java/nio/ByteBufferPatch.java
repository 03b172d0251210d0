package weir.library.java.nio;

import java.nio.ByteBuffer;
import java.util.Objects;

/** Computes the hash that the JDK computes, and checks against the limit instead of the capacity. */
final class ByteBufferPatch {
    public ByteBuffer get(int index, byte[] target, int start, int length) {
        Objects.checkFromIndexSize(index, length, ((ByteBuffer) (Object) this).limit());
        return getOriginal(index, target, start, length);
    }

    @Override
    public int hashCode() {
        var self = (ByteBuffer) (Object) this;
        int hash = 1;
        for (int i = self.limit() - 1; i >= self.position(); i--) {
            hash = 31 * hash + self.get(i);
        }
        return hash;
    }

    @Override
    public native boolean equals(Object other);

    private native ByteBuffer getOriginal(int index, byte[] target, int start, int length);
}
