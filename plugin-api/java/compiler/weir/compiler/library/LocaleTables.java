package weir.compiler.library;

import java.text.DateFormatSymbols;
import java.text.DecimalFormat;
import java.text.DecimalFormatSymbols;
import java.text.NumberFormat;
import java.time.LocalDateTime;
import java.time.format.DateTimeFormatterBuilder;
import java.time.format.TextStyle;
import java.time.temporal.ChronoField;
import java.time.temporal.IsoFields;
import java.time.temporal.TemporalField;
import java.util.ArrayList;
import java.util.Calendar;
import java.util.GregorianCalendar;
import java.util.List;
import java.util.Locale;
import java.util.TimeZone;
import java.util.TreeMap;
import java.util.function.Consumer;

/** Asks the JDK for the data of the supported locales, in the format of {@code weir.library.Table}. */
final class LocaleTables {
    private static final List<Locale> LOCALES =
            List.of(Locale.ROOT, Locale.ENGLISH, Locale.US, Locale.UK, Locale.CHINESE, Locale.CHINA, Locale.GERMANY);
    private static final int[] CALENDAR_FIELDS = {Calendar.ERA, Calendar.MONTH, Calendar.DAY_OF_WEEK, Calendar.AM_PM};
    private static final int[] CALENDAR_STYLES = {
        Calendar.ALL_STYLES, Calendar.SHORT_FORMAT, Calendar.LONG_FORMAT, Calendar.NARROW_FORMAT,
        Calendar.SHORT_STANDALONE, Calendar.LONG_STANDALONE, Calendar.NARROW_STANDALONE,
    };
    private static final List<TemporalField> TIME_FIELDS = List.of(ChronoField.ERA, ChronoField.MONTH_OF_YEAR,
            ChronoField.DAY_OF_WEEK, ChronoField.AMPM_OF_DAY, IsoFields.QUARTER_OF_YEAR);

    private final StringBuilder table;
    private final Locale locale;

    private LocaleTables(StringBuilder table, Locale locale) {
        this.table = table;
        this.locale = locale;
    }

    static String numbers() {
        return build(LocaleTables::addNumbers);
    }

    static String calendars() {
        return build(LocaleTables::addCalendar);
    }

    static String times() {
        return build(LocaleTables::addTimes);
    }

    private static String build(Consumer<LocaleTables> rows) {
        var table = new StringBuilder();
        LOCALES.forEach(locale -> rows.accept(new LocaleTables(table, locale)));
        return table.append('\n').toString();
    }

    private void addNumbers() {
        var symbols = DecimalFormatSymbols.getInstance(locale);
        add("symbols", List.of(symbols.getZeroDigit(), symbols.getGroupingSeparator(), symbols.getDecimalSeparator(),
                symbols.getPerMill(), symbols.getPercent(), symbols.getMinusSign(), symbols.getExponentSeparator(),
                symbols.getInfinity(), symbols.getNaN()));
        add("number", List.of(((DecimalFormat) NumberFormat.getNumberInstance(locale)).toPattern()));
        add("percent", List.of(((DecimalFormat) NumberFormat.getPercentInstance(locale)).toPattern()));
    }

    private void addCalendar() {
        var symbols = DateFormatSymbols.getInstance(locale);
        add("eras", List.of(symbols.getEras()));
        add("months", List.of(symbols.getMonths()));
        add("short months", List.of(symbols.getShortMonths()));
        add("weekdays", List.of(symbols.getWeekdays()));
        add("short weekdays", List.of(symbols.getShortWeekdays()));
        add("am and pm", List.of(symbols.getAmPmStrings()));
        add("pattern characters", List.of(symbols.getLocalPatternChars()));
        for (var id : List.of("UTC", "GMT")) {
            var zone = TimeZone.getTimeZone(id);
            add("name of " + id, List.of(zone.getDisplayName(false, TimeZone.SHORT, locale),
                    zone.getDisplayName(false, TimeZone.LONG, locale)));
        }
        for (int field : CALENDAR_FIELDS) {
            for (int style : CALENDAR_STYLES) {
                addCalendarNames(field, style);
            }
        }
    }

    private void addCalendarNames(int field, int style) {
        var calendar = new GregorianCalendar(TimeZone.getTimeZone("UTC"), locale);
        var values = calendar.getDisplayNames(field, style, locale);
        var pairs = new ArrayList<Object>();
        if (values != null) {
            new TreeMap<>(values).forEach((name, value) -> pairs.addAll(List.of(name, value)));
        }
        add("values " + field + " " + style, pairs);
        if (style != Calendar.ALL_STYLES) {
            var names = new ArrayList<String>();
            for (int value = calendar.getMinimum(field); value <= calendar.getMaximum(field); value++) {
                calendar.setTimeInMillis(0);
                calendar.set(field, value);
                var name = calendar.getDisplayName(field, style, locale);
                names.add(name == null ? "" : name);
            }
            add("names " + field + " " + style, names);
        }
    }

    private void addTimes() {
        var calendar = new GregorianCalendar(locale);
        add("week", List.of(calendar.getFirstDayOfWeek(), calendar.getMinimalDaysInFirstWeek()));
        var time = LocalDateTime.of(2000, 1, 1, 0, 0);
        for (var field : TIME_FIELDS) {
            for (var style : TextStyle.values()) {
                var format = new DateTimeFormatterBuilder().appendText(field, style).toFormatter(locale);
                var names = new ArrayList<String>();
                for (long value = field.range().getMinimum(); value <= field.range().getMaximum(); value++) {
                    names.add(format.format(time.with(field, value)));
                }
                add(field + " " + style, names);
            }
        }
    }

    private void add(String name, List<?> values) {
        table.append('\n').append(name).append(" for the locale '").append(locale).append('\'');
        values.forEach(value -> table.append('\t').append(value));
    }
}
