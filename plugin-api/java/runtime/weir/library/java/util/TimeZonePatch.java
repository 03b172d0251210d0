package weir.library.java.util;

import java.util.Locale;
import java.util.TimeZone;
import weir.library.Data;

/** Makes UTC the default, and takes the names of zones from a table. */
abstract class TimeZonePatch {
    private static TimeZone defaultTimeZone;

    public String getDisplayName(boolean daylight, int style, Locale locale) {
        if (style != TimeZone.SHORT && style != TimeZone.LONG) {
            throw new IllegalArgumentException("Illegal style: " + style);
        }
        var id = ((TimeZone) (Object) this).getID();
        if (id.startsWith("GMT+") || id.startsWith("GMT-")) {
            return id;
        }
        return Data.Calendars.TABLE.get("name of " + id, locale)[style];
    }

    private static TimeZone setDefaultZone() {
        defaultTimeZone = TimeZone.getTimeZone("UTC");
        return defaultTimeZone;
    }
}
