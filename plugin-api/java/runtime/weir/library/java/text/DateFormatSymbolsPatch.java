package weir.library.java.text;

import java.text.DateFormatSymbols;
import java.util.Locale;
import weir.library.Data;

/** Takes the names from a table. */
final class DateFormatSymbolsPatch {
    private Locale locale;

    private static DateFormatSymbols getProviderInstance(Locale wanted) {
        return new DateFormatSymbols(wanted);
    }

    private void initializeData(Locale wanted) {
        locale = wanted;
        var self = (DateFormatSymbols) (Object) this;
        var table = Data.Calendars.TABLE;
        self.setEras(table.get("eras", wanted));
        self.setMonths(table.get("months", wanted));
        self.setShortMonths(table.get("short months", wanted));
        self.setWeekdays(table.get("weekdays", wanted));
        self.setShortWeekdays(table.get("short weekdays", wanted));
        self.setAmPmStrings(table.get("am and pm", wanted));
        self.setLocalPatternChars(table.get("pattern characters", wanted)[0]);
    }
}
