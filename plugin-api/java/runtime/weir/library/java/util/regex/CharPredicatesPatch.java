package weir.library.java.util.regex;

import java.util.Arrays;
import weir.library.Data;

/** Takes scripts and blocks from a table. The JDK's initializers for them would take seconds to compile. */
final class CharPredicatesPatch {
    static PatternPatch.CharPredicate forUnicodeScript(String name) {
        return ranges("script ", name);
    }

    static PatternPatch.CharPredicate forUnicodeBlock(String name) {
        return ranges("block ", name);
    }

    private static PatternPatch.CharPredicate ranges(String kind, String name) {
        var row = Data.Unicode.TABLE.get(kind + name.toUpperCase().replace("_", "").replace(" ", "").replace("-", ""));
        var bounds = new int[row.length];
        for (int i = 0; i < row.length; i++) {
            bounds[i] = Integer.parseInt(row[i]);
        }
        return codePoint -> {
            int index = Arrays.binarySearch(bounds, codePoint);
            // Ranges start at even positions, and end before the value at the next.
            return ((index >= 0 ? index : ~index - 1) & 1) == 0;
        };
    }
}
