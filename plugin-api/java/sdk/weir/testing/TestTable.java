package weir.testing;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import weir.internal.JsonText;

/** A lookup table for unit tests. Its cells are text, as in a CSV file. */
public final class TestTable {
    private static final Map<String, TestTable> TABLES = new ConcurrentHashMap<>();

    private final List<String> columns;
    private final Map<String, List<String>> rows = new TreeMap<>();

    /** Creates a table without rows. The first column is the key. */
    public TestTable(String... columns) {
        this.columns = Arrays.stream(columns).map(name -> name.toLowerCase(Locale.ROOT)).toList();
    }

    /** Returns the table that was put under a name. */
    public static TestTable named(String name) {
        TestTable table = TABLES.get(name);
        if (table == null) {
            throw new IllegalStateException("the table " + name + " does not exist; put a TestTable first");
        }
        return table;
    }

    /** Adds a row, with one cell for each column. */
    public TestTable withRow(String... cells) {
        if (cells.length != columns.size()) {
            throw new IllegalArgumentException("a row needs one cell for each column");
        }
        rows.put(cells[0], List.of(cells));
        return this;
    }

    /** Makes it the table with this name. */
    public void put(String name) {
        TABLES.put(name, this);
    }

    /** Returns the index of a column. */
    public int column(String name) {
        int index = columns.indexOf(name.toLowerCase(Locale.ROOT));
        if (index < 0) {
            throw new IllegalArgumentException("the table has no column " + name);
        }
        return index;
    }

    /** Returns a cell, or null. Every row has an empty cell in the column without a name. */
    public String cell(String key, String column) {
        int index = column.isEmpty() ? -1 : column(column);
        List<String> row = rows.get(key);
        if (row == null) {
            return null;
        }
        return index < 0 ? "" : row.get(index);
    }

    /** Returns a row as JSON, or null. */
    public String json(String key) {
        if (!rows.containsKey(key)) {
            return null;
        }
        List<String> members = new ArrayList<>();
        columns.forEach(column -> members.add(JsonText.quote(column) + ":" + JsonText.quote(cell(key, column))));
        return "{" + String.join(",", members) + "}";
    }

    List<String> matches(String column, String value, String wanted) {
        int searched = column(column);
        int found = column(wanted);
        return rows.values().stream().filter(row -> row.get(searched).equals(value))
                .map(row -> row.get(found)).toList();
    }
}
