package weir.library.java.util.logging;

import java.util.logging.Level;
import java.util.logging.LogRecord;
import weir.runtime.Host;

/** Writes to weir's log instead of a browser's console. */
final class LoggerPatch {
    private static final int INFO = 2;

    public void log(LogRecord entry) {
        int level = entry.getLevel().intValue();
        if (level >= Level.INFO.intValue()) {
            int above = level >= Level.SEVERE.intValue() ? 2 : level >= Level.WARNING.intValue() ? 1 : 0;
            Host.log(INFO + above, format(entry.getMessage(), entry.getParameters()));
        }
    }

    private native String format(String message, Object[] parameters);
}
