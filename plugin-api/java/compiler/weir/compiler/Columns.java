package weir.compiler;

import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.stream.IntStream;
import org.teavm.dependency.DependencyInfo;
import org.teavm.dependency.MethodDependencyInfo;
import org.teavm.model.BasicBlock;
import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.Instruction;
import org.teavm.model.MethodHolder;
import org.teavm.model.MethodReference;
import org.teavm.model.instructions.GetFieldInstruction;
import weir.Field;
import weir.internal.JsonText;

/**
 * Finds the columns that a filter can read, so that it declares no others.
 *
 * <p>A field is read if a reachable method of the SDK or of a stand-in names its {@link Field}. A property with a
 * constant name is read if {@link LiteralReads} has found it in a reachable method.
 */
final class Columns implements ClassHolderTransformer {
    /** The host's limit. Further properties with constant names are read from the whole map. */
    private static final int MAX_COLUMNS = 256;

    private final OwnClasses own;
    private final List<Column> columns = new ArrayList<>();
    private final Map<MethodReference, BitSet> reads = new HashMap<>();

    private record Column(Field field, String declaration) {
    }

    Columns(OwnClasses own) {
        this.own = own;
        for (Field field : Field.values()) {
            String name = field.name().toLowerCase(Locale.ROOT).replace('_', '-');
            columns.add(new Column(field, "{\"field\":\"" + name + "\"}"));
        }
    }

    boolean hasRoomFor(int count) {
        return columns.size() + count <= MAX_COLUMNS;
    }

    /** Records that a method reads one property of a map, and returns the property's column. */
    int property(MethodReference reader, Field map, String name, boolean isNumber) {
        String key = switch (map) {
            case PROPERTIES -> "property";
            case SUBSCRIPTION_PROPERTIES -> "subscription-property";
            case CONSUMER_PROPERTIES -> "consumer-property";
            default -> throw new IllegalArgumentException(map + " is not a map");
        };
        String type = isNumber ? ",\"as\":\"i64\"" : "";
        Column column = new Column(map, "{\"" + key + "\":" + JsonText.quote(name) + type + "}");
        if (!columns.contains(column)) {
            columns.add(column);
        }
        int index = columns.indexOf(column);
        record(reader, index);
        return index;
    }

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        String name = type.getName();
        if (!name.equals("weir.Message") && !name.startsWith("org.apache.") || own.contains(name)) {
            return;
        }
        for (MethodHolder method : type.getMethods()) {
            if (method.getProgram() != null) {
                method.getProgram().getBasicBlocks().forEach(block -> scan(method.getReference(), block));
            }
        }
    }

    /** Returns the declaration of each column. It is empty if no reachable code reads the column. */
    List<String> declarations(DependencyInfo dependencies) {
        BitSet used = new BitSet();
        reads.forEach((reader, read) -> {
            MethodDependencyInfo method = dependencies.getMethod(reader);
            if (method != null && method.isUsed()) {
                used.or(read);
            }
        });
        return IntStream.range(0, columns.size()).mapToObj(i -> used.get(i) ? columns.get(i).declaration() : "")
                .toList();
    }

    List<String> fieldNames() {
        return columns.stream().map(column -> column.field().name()).toList();
    }

    private void scan(MethodReference reader, BasicBlock block) {
        for (Instruction instruction : block) {
            if (instruction instanceof GetFieldInstruction get && get.getField().getClassName().equals("weir.Field")) {
                record(reader, Field.valueOf(get.getField().getFieldName()).ordinal());
            }
        }
    }

    private void record(MethodReference reader, int column) {
        reads.computeIfAbsent(reader, absent -> new BitSet()).set(column);
    }
}
