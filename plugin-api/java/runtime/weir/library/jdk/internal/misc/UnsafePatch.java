package weir.library.jdk.internal.misc;

import weir.library.StandIn;

/** Has only what the compiled classes need. The offset of the first element of an array is 0. */
@StandIn
final class UnsafePatch {
    public static UnsafePatch getUnsafe() {
        return new UnsafePatch();
    }

    public void storeFence() {
    }

    public void putByte(Object bytes, long offset, byte value) {
        ((byte[]) bytes)[(int) offset] = value;
    }
}
