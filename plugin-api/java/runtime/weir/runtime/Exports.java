package weir.runtime;

import org.teavm.interop.Export;
import weir.internal.Utf8;

/** The interface {@code meta} in the canonical ABI. */
final class Exports {
    static final int OK = 0;
    static final int ERROR = 1;

    /** The size of a result: a tag, and either an address and a length, or a handle. */
    static final int RESULT_BYTES = 12;

    private static final int BALLAST_BYTES = 2 << 20;

    private static byte[] ballast;

    private Exports() {
    }

    /** The host never resizes an allocation when both sides use UTF-8. */
    @Export(name = "cabi_realloc")
    static int reallocate(int old, int oldSize, int alignment, int size) {
        return Memory.allocate(size);
    }

    @Export(name = "weir:extension/meta@1.0.0#describe")
    static int describe() {
        return Constants.pair(Constants.DESCRIPTION, 0);
    }

    @Export(name = "weir:extension/meta@1.0.0#configure")
    static int configure(int config, int length) {
        growHeap();
        Failures.reset();
        String fields = null;
        try {
            fields = Binding.start(Memory.text(config, length));
        } catch (Throwable error) {
            Failures.record(error);
        }
        return Failures.hasFailed() ? result(ERROR, Failures.reason()) : result(OK, fields);
    }

    /** wasmtime keeps the heap barely larger than the live objects, and so collects very often unless it has grown. */
    private static void growHeap() {
        ballast = new byte[BALLAST_BYTES];
        // Without a read, the compiler would remove the field and the allocation.
        Memory.allocate(ballast[0]);
        ballast = null;
    }

    static int result(int tag, String text) {
        byte[] bytes = Utf8.encode(text);
        return result(tag, Memory.store(bytes), bytes.length);
    }

    /** Writes an export's result. The host reads it before it allocates again, so all memory is free for reuse. */
    static int result(int tag, int first, int second) {
        int at = Memory.allocate(RESULT_BYTES);
        Memory.putI32(at, tag);
        Memory.putI32(at + 4, first);
        Memory.putI32(at + 8, second);
        Memory.releaseAll();
        return at;
    }
}
