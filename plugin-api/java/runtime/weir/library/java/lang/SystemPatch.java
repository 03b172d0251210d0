package weir.library.java.lang;

import java.lang.reflect.Array;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import weir.library.Added;
import weir.runtime.Host;

/** The clocks, the properties, and the checks of {@code arraycopy}. */
final class SystemPatch {
    private static final int WALL_CLOCK = 0;
    private static final int MONOTONIC_CLOCK = 1;
    @Added
    private static Map<String, String> changedProperties;

    public static long currentTimeMillis() {
        return Host.nanoseconds(WALL_CLOCK) / 1_000_000;
    }

    public static long nanoTime() {
        return Host.nanoseconds(MONOTONIC_CLOCK);
    }

    public static String getProperty(String name) {
        if (name.isEmpty()) {
            throw new IllegalArgumentException("key can't be empty");
        }
        if (changedProperties != null && changedProperties.containsKey(name)) {
            return changedProperties.get(name);
        }
        return switch (name) {
            case "file.encoding" -> "UTF-8";
            case "file.separator" -> "/";
            case "java.specification.version", "java.version" -> "25";
            case "line.separator" -> "\n";
            case "path.separator" -> ":";
            default -> null;
        };
    }

    public static String setProperty(String name, String value) {
        return changeProperty(name, Objects.requireNonNull(value));
    }

    public static String clearProperty(String name) {
        return changeProperty(name, null);
    }

    public static SecurityManagerPatch getSecurityManager() {
        return null;
    }

    public static void arraycopy(Object source, int sourceStart, Object target, int targetStart, int length) {
        checkedArraycopy(source, sourceStart, target, targetStart, length);
    }

    /** TeaVM replaces most calls of {@code arraycopy} with code that checks neither for null nor the elements. */
    public static void checkedArraycopy(Object source, int sourceStart, Object target, int targetStart, int length) {
        var sourceType = source.getClass().getComponentType();
        var targetType = target.getClass().getComponentType();
        if (sourceType == null || targetType == null
                || sourceType != targetType && (sourceType.isPrimitive() || targetType.isPrimitive())) {
            throw new ArrayStoreException("arraycopy: type mismatch");
        }
        if ((sourceStart | targetStart | length) < 0 || length > Array.getLength(source) - sourceStart
                || length > Array.getLength(target) - targetStart) {
            throw new ArrayIndexOutOfBoundsException("arraycopy: out of bounds");
        }
        int fitting = targetType.isAssignableFrom(sourceType) ? length : 0;
        for (; fitting < length; fitting++) {
            var element = ((Object[]) source)[sourceStart + fitting];
            if (element != null && !targetType.isInstance(element)) {
                break;
            }
        }
        doArrayCopy(source, sourceStart, target, targetStart, fitting);
        if (fitting < length) {
            throw new ArrayStoreException("arraycopy: element type mismatch");
        }
    }

    static native void doArrayCopy(Object source, int sourceStart, Object target, int targetStart, int length);

    private static String changeProperty(String name, String value) {
        var previous = getProperty(name);
        if (changedProperties == null) {
            changedProperties = new HashMap<>();
        }
        changedProperties.put(name, value);
        return previous;
    }
}
