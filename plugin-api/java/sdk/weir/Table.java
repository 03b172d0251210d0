package weir;

import java.util.Objects;
import weir.testing.TestTable;

/** A lookup table, which operators upload with {@code weir table put}. An integer key stands for its digits. */
public final class Table {
    private final String name;

    private Table(String name) {
        this.name = name;
    }

    /** Declares that the extension reads a table, and needs these columns. Call it in the constructor. */
    public static Table declare(String name, String... columns) {
        declareToHost(Objects.requireNonNull(name, "the table's name is null"), String.join("\n", columns));
        return new Table(name);
    }

    /** Returns the table's name. */
    public String name() {
        return name;
    }

    /** Returns whether a row has this key. */
    public boolean contains(String key) {
        return get(key, "") != null;
    }

    /** Returns whether a row has this key. */
    public boolean contains(long key) {
        return contains(Long.toString(key));
    }

    /** Returns a cell's text, the JSON of another value, or null if there is no such row or the cell is null. */
    public String get(String key, String column) {
        return read(name, checked(key), Objects.requireNonNull(column, "the column is null"));
    }

    /** Returns a cell, as {@link #get(String, String)} does. */
    public String get(long key, String column) {
        return get(Long.toString(key), column);
    }

    /** Returns a row, or null. Its columns have names in lower case, and the cells of a CSV file are strings. */
    public Json row(String key) {
        String json = read(name, checked(key), null);
        return json == null ? null : Json.parse(json);
    }

    /** Returns a row, as {@link #row(String)} does. */
    public Json row(long key) {
        return row(Long.toString(key));
    }

    private static String checked(String key) {
        return Objects.requireNonNull(key, "a table's key must be a string or an integer, but is null");
    }

    /** In a component, the compiler replaces this with a call to the host. */
    private static void declareToHost(String table, String columns) {
        columns.lines().forEach(TestTable.named(table)::column);
    }

    /** Likewise. Without a column, it returns the row as JSON. */
    private static String read(String table, String key, String column) {
        return column == null ? TestTable.named(table).json(key) : TestTable.named(table).cell(key, column);
    }
}
