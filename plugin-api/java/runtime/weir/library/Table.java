package weir.library;

import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/** Rows of text, which are parsed when they are first needed. Each is a line with a key and values, split by tabs. */
public final class Table {
    private final String text;
    private final Map<String, String[]> rows = new HashMap<>();

    Table(String text) {
        this.text = text;
    }

    /** Returns the values of a row, which the caller must not change. Fails the message if there is no such row. */
    public String[] get(String key) {
        var row = rows.get(key);
        if (row == null) {
            row = find(key);
            rows.put(key, row);
        }
        return row;
    }

    /** Returns the values of a row that depends on the locale. */
    public String[] get(String name, Locale locale) {
        return get(name + " for the locale '" + locale.toString() + "'");
    }

    private String[] find(String key) {
        int start = text.indexOf("\n" + key + "\t");
        if (start >= 0) {
            return text.substring(start + key.length() + 2, text.indexOf('\n', start + 1)).split("\t", -1);
        }
        if (text.contains("\n" + key + "\n")) {
            return new String[0];
        }
        throw Messages.missing("the data: " + key);
    }
}
