package weir.runtime;

import org.teavm.interop.Address;
import org.teavm.interop.Import;
import weir.internal.Utf8;

/**
 * The linear memory, through which values cross to and from the host. Java objects live on the engine's heap instead.
 *
 * <p>Allocations form a stack, which is emptied when an export returns.
 */
final class Memory {
    static final int SCRATCH_CHARS = 256;

    private static final int PAGE_BITS = 16;

    private static int base;
    private static int next;
    private static int end;
    private static char[] scratch;

    private Memory() {
    }

    @Import(module = "linker", name = "grow")
    private static native int grow(int pages);

    /** Returns the address of new space, which is aligned to 8 bytes. */
    static int allocate(int size) {
        if (base == 0) {
            base = grow(0) << PAGE_BITS;
            next = base;
            end = base;
        }
        int start = next;
        long after = (start + (size & 0xffff_ffffL) + 7) & -8L;
        if (after > end) {
            if (after >= Integer.MAX_VALUE - 0xffff || grow((int) (after - end + 0xffff >> PAGE_BITS)) < 0) {
                throw new OutOfMemoryError();
            }
            end = grow(0) << PAGE_BITS;
        }
        next = (int) after;
        return start;
    }

    /** Frees an allocation and all later ones. Their contents stay readable until the next allocation. */
    static void release(int allocation) {
        next = allocation;
    }

    static void releaseAll() {
        next = base;
    }

    static int u8(int at) {
        return Address.fromInt(at).getByte() & 0xff;
    }

    static int i32(int at) {
        return Address.fromInt(at).getInt();
    }

    static long i64(int at) {
        return Address.fromInt(at).getLong();
    }

    static void putU8(int at, int value) {
        Address.fromInt(at).putByte((byte) value);
    }

    static void putI32(int at, int value) {
        Address.fromInt(at).putInt(value);
    }

    static byte[] bytes(int at, int length) {
        byte[] bytes = new byte[length];
        for (int i = 0; i < length; i++) {
            bytes[i] = Address.fromInt(at + i).getByte();
        }
        return bytes;
    }

    /** Fills a range of an array. */
    static void copyWords(int at, long[] words, int from, int to) {
        for (int i = from; i < to; i++) {
            words[i] = Address.fromInt(at + (i - from << 3)).getLong();
        }
    }

    /** Reads valid UTF-8. Short ASCII text, which most properties are, needs no temporary array. */
    static String text(int at, int length) {
        if (length > SCRATCH_CHARS) {
            return Utf8.decode(bytes(at, length));
        }
        if (scratch == null) {
            scratch = new char[SCRATCH_CHARS];
        }
        char[] chars = scratch;
        for (int i = 0; i < length; i++) {
            int c = u8(at + i);
            if (c >= 0x80) {
                return Utf8.decode(bytes(at, length));
            }
            chars[i] = (char) c;
        }
        return new String(chars, 0, length);
    }

    /** Reads a string whose address and length are at {@code pair}. */
    static String textAt(int pair) {
        return text(i32(pair), i32(pair + 4));
    }

    /** Copies bytes into a new allocation, and returns its address. */
    static int store(byte[] bytes) {
        int at = allocate(bytes.length);
        for (int i = 0; i < bytes.length; i++) {
            putU8(at + i, bytes[i]);
        }
        return at;
    }
}
