package weir.library.java.text;

import java.util.Locale;
import weir.library.Data;

/** Takes the default pattern from a table. */
final class DecimalFormatPatch {
    public DecimalFormatPatch() {
        this(Data.Numbers.TABLE.get("number", Locale.getDefault())[0]);
    }

    private DecimalFormatPatch(String pattern) {
    }
}
