package weir.library.org.teavm.runtime.heap;

import org.teavm.interop.Address;

/** Leaves linear memory to the SDK. TeaVM would use it only for direct buffers. */
final class HeapPatch {
    static void init(Address start, int size, int limit) {
    }
}
