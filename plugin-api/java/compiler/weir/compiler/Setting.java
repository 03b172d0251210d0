package weir.compiler;

import java.util.function.Consumer;
import org.teavm.asm.MethodVisitor;
import weir.Json;

/**
 * A Java type in a configuration.
 *
 * @param type the internal name of its class, which is the wrapper for a primitive
 * @param schema its JSON Schema
 * @param pushConverter emits the code that creates its converter
 * @param check throws IllegalArgumentException if a default value does not fit
 */
record Setting(String type, String schema, Consumer<MethodVisitor> pushConverter, Consumer<Json> check) {
    boolean isText() {
        return schema.startsWith("{\"type\":\"string\"");
    }

    boolean isOptional() {
        return type.equals("java/util/Optional");
    }
}
