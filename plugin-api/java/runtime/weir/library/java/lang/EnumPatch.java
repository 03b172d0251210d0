package weir.library.java.lang;

import java.util.Objects;

/** Throws the JDK's exceptions. */
final class EnumPatch {
    public static <T extends Enum<T>> T valueOf(Class<T> type, String name) {
        var constants = type.getEnumConstants();
        if (constants == null) {
            throw new IllegalArgumentException(type.getName() + " is not an enum class");
        }
        Objects.requireNonNull(name, "Name is null");
        for (var constant : constants) {
            if (constant.name().equals(name)) {
                return constant;
            }
        }
        throw new IllegalArgumentException("No enum constant " + type.getName().replace('$', '.') + "." + name);
    }

    public int compareTo(Enum<?> other) {
        var self = (Enum<?>) (Object) this;
        if (self.getDeclaringClass() != other.getDeclaringClass()) {
            throw new ClassCastException();
        }
        return self.ordinal() - other.ordinal();
    }
}
