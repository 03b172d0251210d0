package weir.runtime;

import java.util.OptionalLong;

/**
 * Reads a property from a column of its own. The compiler calls these methods where a property's name is a constant.
 *
 * <p>{@code owner} is the message, subscription or consumer on which the original code called a method.
 */
final class Literals {
    private Literals() {
    }

    /** Takes the place of a map of properties that is used only with constant names. */
    static Object owner(Object owner) {
        Batch.requireCurrent(serial(owner));
        return owner;
    }

    static String text(Object owner, int column) {
        return Batch.text(serial(owner), column);
    }

    static Object textOrDefault(Object owner, int column, Object fallback) {
        String text = text(owner, column);
        return text == null ? fallback : text;
    }

    static boolean has(Object owner, int column) {
        return Batch.has(serial(owner), column);
    }

    static OptionalLong number(Object owner, int column) {
        return Batch.number(serial(owner), column);
    }

    private static long serial(Object owner) {
        if (owner instanceof View view) {
            return view.serial();
        }
        if (owner instanceof BatchMessage message) {
            return message.serial();
        }
        if (owner == null) {
            throw new NullPointerException();
        }
        throw Host.unsupported("a filter cannot supply its own message, subscription or consumer");
    }
}
