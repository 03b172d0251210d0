package weir.runtime;

import org.teavm.interop.Import;

/**
 * Tables of strings that the linker puts into linear memory, because they are known only after code generation.
 *
 * <p>The memory starts with each table's address. A table has a count, and then each string's address and length.
 */
public final class Constants {
    /** Has one string, the result of {@code describe}. */
    public static final int DESCRIPTION = 0;

    /** Has the declaration of each column. That of a column which the code cannot read is empty. */
    public static final int COLUMNS = 1;

    /** Has the name of the {@code Field} that each column belongs to. */
    public static final int COLUMN_FIELDS = 2;

    /** Has the names of the author's source files. */
    public static final int SOURCE_FILES = 3;

    private Constants() {
    }

    @Import(module = "linker", name = "constants")
    private static native int start();

    static int count(int table) {
        return Memory.i32(Memory.i32(start() + 4 * table));
    }

    /** Returns the location of a string's address and length. */
    static int pair(int table, int index) {
        return Memory.i32(start() + 4 * table) + 4 + 8 * index;
    }

    static String text(int table, int index) {
        return Memory.textAt(pair(table, index));
    }
}
