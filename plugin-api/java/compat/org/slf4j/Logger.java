package org.slf4j;

/**
 * weir's stand-in for SLF4J's interface.
 *
 * <p>The levels trace and debug are off, as they are by default in Pulsar and RocketMQ.
 */
public interface Logger {
    String getName();

    default boolean isTraceEnabled() {
        return false;
    }

    default void trace(String text) {
    }

    default void trace(String format, Object argument) {
    }

    default void trace(String format, Object first, Object second) {
    }

    default void trace(String format, Object... arguments) {
    }

    default void trace(String text, Throwable error) {
    }

    default boolean isDebugEnabled() {
        return false;
    }

    default void debug(String text) {
    }

    default void debug(String format, Object argument) {
    }

    default void debug(String format, Object first, Object second) {
    }

    default void debug(String format, Object... arguments) {
    }

    default void debug(String text, Throwable error) {
    }

    default boolean isInfoEnabled() {
        return true;
    }

    void info(String text);

    default void info(String format, Object argument) {
        info(Placeholders.format(format, new Object[] {argument}));
    }

    default void info(String format, Object first, Object second) {
        info(Placeholders.format(format, first, second));
    }

    default void info(String format, Object... arguments) {
        info(Placeholders.format(format, arguments));
    }

    default void info(String text, Throwable error) {
        info(Placeholders.withError(text, error));
    }

    default boolean isWarnEnabled() {
        return true;
    }

    void warn(String text);

    default void warn(String format, Object argument) {
        warn(Placeholders.format(format, new Object[] {argument}));
    }

    default void warn(String format, Object first, Object second) {
        warn(Placeholders.format(format, first, second));
    }

    default void warn(String format, Object... arguments) {
        warn(Placeholders.format(format, arguments));
    }

    default void warn(String text, Throwable error) {
        warn(Placeholders.withError(text, error));
    }

    default boolean isErrorEnabled() {
        return true;
    }

    void error(String text);

    default void error(String format, Object argument) {
        error(Placeholders.format(format, new Object[] {argument}));
    }

    default void error(String format, Object first, Object second) {
        error(Placeholders.format(format, first, second));
    }

    default void error(String format, Object... arguments) {
        error(Placeholders.format(format, arguments));
    }

    default void error(String text, Throwable error) {
        error(Placeholders.withError(text, error));
    }
}
