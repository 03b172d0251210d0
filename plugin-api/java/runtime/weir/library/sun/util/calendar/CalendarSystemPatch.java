package weir.library.sun.util.calendar;

import weir.library.Added;
import weir.library.Messages;

/** Creates the one further calendar that {@code Date} needs without reflection. */
class CalendarSystemPatch {
    @Added
    private static CalendarSystemPatch julian;

    public static CalendarSystemPatch forName(String name) {
        if (!name.equals("julian")) {
            throw Messages.missing("the calendar '" + name + "'");
        }
        if (julian == null) {
            julian = new JulianCalendarPatch();
        }
        return julian;
    }
}
