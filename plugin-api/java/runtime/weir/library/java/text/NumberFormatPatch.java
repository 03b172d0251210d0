package weir.library.java.text;

import java.text.DecimalFormat;
import java.text.DecimalFormatSymbols;
import java.text.NumberFormat;
import java.util.Locale;
import weir.library.Data;

/** Takes the patterns from a table. */
final class NumberFormatPatch {
    private static final int PERCENT_STYLE = 2;
    private static final int INTEGER_STYLE = 4;

    private static NumberFormat getInstance(Locale locale, NumberFormat.Style compactStyle, int style) {
        var pattern = Data.Numbers.TABLE.get(style == PERCENT_STYLE ? "percent" : "number", locale)[0];
        var format = new DecimalFormat(pattern, new DecimalFormatSymbols(locale));
        if (style == INTEGER_STYLE) {
            format.setMaximumFractionDigits(0);
            format.setParseIntegerOnly(true);
        }
        return format;
    }
}
