package weir.library.java.lang;

/** Adds a method that the JDK uses itself. */
final class ClassPatch {
    public String getPackageName() {
        var type = (Class<?>) (Object) this;
        if (type.isArray()) {
            return type.getComponentType().getPackageName();
        }
        var name = type.getName();
        return type.isPrimitive() ? "java.lang" : name.substring(0, Math.max(name.lastIndexOf('.'), 0));
    }
}
