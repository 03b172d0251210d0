package weir.compiler.library;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.IntFunction;
import java.util.function.Supplier;
import org.teavm.asm.Opcodes;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.MethodNode;

/** Copies data of the JDK that runs the build into the classes of {@code weir.library.Data} that the code uses. */
final class JdkData {
    /** A constant holds 65,535 bytes, and a character takes up to three. */
    private static final int CHUNK_CHARACTERS = 20_000;
    private static final Map<String, Supplier<String>> SOURCES = Map.of(
            "weir/library/Data$Zones", JdkData::zones,
            "weir/library/Data$Unicode", JdkData::unicode,
            "weir/library/Data$Numbers", LocaleTables::numbers,
            "weir/library/Data$Calendars", LocaleTables::calendars,
            "weir/library/Data$Times", LocaleTables::times);

    private JdkData() {
    }

    /** Defines the native method of a data class, and leaves any other class as it is. */
    static ClassNode embed(ClassNode type) {
        var source = SOURCES.get(type.name);
        for (var method : type.methods) {
            if (source != null && (method.access & Opcodes.ACC_NATIVE) != 0) {
                define(method, source.get());
            }
        }
        return type;
    }

    private static void define(MethodNode method, String text) {
        method.access &= ~Opcodes.ACC_NATIVE;
        for (int start = 0; start < text.length(); start += CHUNK_CHARACTERS) {
            method.visitLdcInsn(text.substring(start, Math.min(text.length(), start + CHUNK_CHARACTERS)));
            if (start > 0) {
                method.visitMethodInsn(Opcodes.INVOKEVIRTUAL, "java/lang/String", "concat",
                        "(Ljava/lang/String;)Ljava/lang/String;", false);
            }
        }
        method.visitInsn(Opcodes.ARETURN);
        method.visitMaxs(2, 0);
    }

    private static String zones() {
        try {
            var file = Path.of(System.getProperty("java.home"), "lib", "tzdb.dat");
            return Files.readString(file, StandardCharsets.ISO_8859_1);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static String unicode() {
        var table = new StringBuilder();
        addRanges(table, "script ", Character.UnicodeScript::of);
        addRanges(table, "block ", Character.UnicodeBlock::of);
        return table.append('\n').toString();
    }

    /** Adds a row for each value of a property, with the start and the end of each range that has it. */
    private static void addRanges(StringBuilder table, String prefix, IntFunction<Object> property) {
        var rows = new TreeMap<String, StringBuilder>();
        int start = 0;
        var value = property.apply(start);
        for (int end = 1; end <= Character.MAX_CODE_POINT + 1; end++) {
            var next = end > Character.MAX_CODE_POINT ? null : property.apply(end);
            if (next != value) {
                if (value != null) {
                    rows.computeIfAbsent(value.toString().replace("_", ""), name -> new StringBuilder())
                            .append('\t').append(start).append('\t').append(end);
                }
                start = end;
                value = next;
            }
        }
        rows.forEach((name, row) -> table.append('\n').append(prefix).append(name).append(row));
    }
}
