package weir.library.sun.util.calendar;

/** Declares the constructor. */
final class JulianCalendarPatch extends CalendarSystemPatch {
}
