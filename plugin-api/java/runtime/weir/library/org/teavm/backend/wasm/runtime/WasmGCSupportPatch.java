package weir.library.org.teavm.backend.wasm.runtime;

import weir.library.Console;

/** Sends the standard streams to the log. */
final class WasmGCSupportPatch {
    public static void putCharStdout(char c) {
        Console.put(c);
    }

    public static void putCharStderr(char c) {
        Console.put(c);
    }
}
