package weir.runtime;

import org.teavm.interop.Import;
import weir.internal.Utf8;

/** The host's functions for lookup tables. */
public final class HostTables {
    private static final String HOST = "weir:extension/host@1.0.0";

    /** A tag, and either an error, or another tag and a string. */
    private static final int RESULT_BYTES = 16;

    private HostTables() {
    }

    @Import(module = HOST, name = "declare-table")
    private static native void importedDeclare(int table, int tableLength, int columns, int length, int result);

    @Import(module = HOST, name = "table-row")
    private static native void importedRow(int table, int tableLength, int key, int keyLength, int result);

    @Import(module = HOST, name = "table-cell")
    private static native void importedCell(int table, int tableLength, int key, int keyLength, int column, int length,
            int result);

    /** Declares a table, with one column on each line. */
    public static void declare(String table, String columns) {
        byte[] name = Utf8.encode(table);
        byte[] lines = Utf8.encode(columns);
        int result = Memory.allocate(RESULT_BYTES);
        importedDeclare(Memory.store(name), name.length, Memory.store(lines), lines.length, result);
        check(result);
    }

    /** Returns a cell, or without a column the row as JSON, or null. */
    public static String read(String table, String key, String column) {
        byte[] name = Utf8.encode(table);
        byte[] text = Utf8.encode(key);
        int result = Memory.allocate(RESULT_BYTES);
        if (column == null) {
            importedRow(Memory.store(name), name.length, Memory.store(text), text.length, result);
        } else {
            byte[] wanted = Utf8.encode(column);
            importedCell(Memory.store(name), name.length, Memory.store(text), text.length, Memory.store(wanted),
                    wanted.length, result);
        }
        check(result);
        return Memory.u8(result + 4) == 0 ? null : Memory.textAt(result + 8);
    }

    /** An error fails the message even if it is caught, where it could pass for a missing key. */
    private static void check(int result) {
        Memory.release(result);
        if (Memory.u8(result) != Exports.OK) {
            throw Host.unsupported(Memory.textAt(result + 4));
        }
    }
}
