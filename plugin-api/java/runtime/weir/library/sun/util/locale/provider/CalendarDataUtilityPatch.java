package weir.library.sun.util.locale.provider;

import java.util.Locale;
import weir.library.Data;
import weir.library.StandIn;

/** Takes the definition of a week from a table. */
@StandIn
final class CalendarDataUtilityPatch {
    public static int retrieveFirstDayOfWeek(Locale locale) {
        return Integer.parseInt(Data.Times.TABLE.get("week", locale)[0]);
    }

    public static int retrieveMinimalDaysInFirstWeek(Locale locale) {
        return Integer.parseInt(Data.Times.TABLE.get("week", locale)[1]);
    }

    public static Locale findRegionOverride(Locale locale) {
        return locale;
    }
}
