package weir.library.java.time.format;

import java.time.format.TextStyle;
import java.time.temporal.ChronoField;
import java.time.temporal.IsoFields;
import java.time.temporal.TemporalField;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import weir.library.Data;

/** Takes the names from a table. */
final class DateTimeTextProviderPatch {
    private Object createStore(TemporalField field, Locale locale) {
        if (field != ChronoField.ERA && field != ChronoField.MONTH_OF_YEAR && field != ChronoField.DAY_OF_WEEK
                && field != ChronoField.AMPM_OF_DAY && field != IsoFields.QUARTER_OF_YEAR) {
            // Anything but a store means that the field has no names.
            return "";
        }
        var styles = new HashMap<TextStyle, Map<Long, String>>();
        for (var style : TextStyle.values()) {
            var names = new HashMap<Long, String>();
            for (var name : Data.Times.TABLE.get(field + " " + style, locale)) {
                names.put(field.range().getMinimum() + names.size(), name);
            }
            styles.put(style, names);
        }
        return new LocaleStore(styles);
    }

    /** Declares the constructor. */
    static final class LocaleStore {
        LocaleStore(Map<TextStyle, Map<Long, String>> styles) {
        }
    }
}
