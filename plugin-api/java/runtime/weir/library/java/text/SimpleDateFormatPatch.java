package weir.library.java.text;

import java.text.ParsePosition;
import java.util.Calendar;
import java.util.Date;
import java.util.Locale;
import weir.library.java.util.CalendarPatch;

/** Reads the clock only to find the century of a year with two digits. */
final class SimpleDateFormatPatch {
    private Calendar calendar;
    private String pattern;
    private Date defaultCenturyStart;

    public Date parse(String text, ParsePosition position) {
        if (defaultCenturyStart == null && hasShortYear()) {
            initializeDefaultCenturyOriginal();
        }
        return parseOriginal(text, position);
    }

    public Date get2DigitYearStart() {
        if (defaultCenturyStart == null) {
            initializeDefaultCenturyOriginal();
        }
        return (Date) defaultCenturyStart.clone();
    }

    private void initializeCalendar(Locale locale) {
        if (calendar == null) {
            calendar = CalendarPatch.getUnsetInstance(locale);
        }
    }

    private void initializeDefaultCentury() {
    }

    private boolean hasShortYear() {
        boolean quoted = false;
        for (int start = 0, end = 0; start < pattern.length(); start = end) {
            char c = pattern.charAt(start);
            while (end < pattern.length() && pattern.charAt(end) == c) {
                end++;
            }
            quoted ^= c == '\'' && (end - start) % 2 == 1;
            if (!quoted && (c == 'y' || c == 'Y') && end - start <= 2) {
                return true;
            }
        }
        return false;
    }

    private native void initializeDefaultCenturyOriginal();

    private native Date parseOriginal(String text, ParsePosition position);
}
