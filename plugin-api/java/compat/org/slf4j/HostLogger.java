package org.slf4j;

import weir.Log;

/** Writes to the extension's log. */
final class HostLogger implements Logger {
    private final String name;

    HostLogger(String name) {
        this.name = name;
    }

    @Override
    public String getName() {
        return name;
    }

    @Override
    public void info(String text) {
        Log.info(text);
    }

    @Override
    public void warn(String text) {
        Log.warn(text);
    }

    @Override
    public void error(String text) {
        Log.error(text);
    }
}
