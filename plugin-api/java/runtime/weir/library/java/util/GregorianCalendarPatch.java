package weir.library.java.util;

import java.util.Locale;
import java.util.TimeZone;

/** Declares the constructor that does not read the clock. */
final class GregorianCalendarPatch {
    GregorianCalendarPatch(TimeZone zone, Locale locale, boolean unset) {
    }
}
