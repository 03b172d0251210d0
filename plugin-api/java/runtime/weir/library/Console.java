package weir.library;

import weir.runtime.Host;

/** Turns standard output and standard error into lines of the log. */
public final class Console {
    private static final int INFO = 2;
    private static final int MAX_LINE_CHARACTERS = 4096;
    private static StringBuilder line;

    private Console() {
    }

    /** Adds a character to the current line. */
    public static void put(char c) {
        if (line == null) {
            line = new StringBuilder();
        }
        if (c != '\n') {
            line.append(c);
        }
        if (c == '\n' || line.length() >= MAX_LINE_CHARACTERS && !Character.isHighSurrogate(c)) {
            Host.log(INFO, line.toString());
            line.setLength(0);
        }
    }
}
