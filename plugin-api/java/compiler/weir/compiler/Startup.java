package weir.compiler;

import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.teavm.backend.wasm.model.WasmArray;
import org.teavm.backend.wasm.model.WasmCompositeType;
import org.teavm.backend.wasm.model.WasmField;
import org.teavm.backend.wasm.model.WasmFunction;
import org.teavm.backend.wasm.model.WasmFunctionType;
import org.teavm.backend.wasm.model.WasmGlobal;
import org.teavm.backend.wasm.model.WasmLocal;
import org.teavm.backend.wasm.model.WasmModule;
import org.teavm.backend.wasm.model.WasmType;
import org.teavm.backend.wasm.model.instruction.WasmArrayNewFixed;
import org.teavm.backend.wasm.model.instruction.WasmArraySet;
import org.teavm.backend.wasm.model.instruction.WasmCall;
import org.teavm.backend.wasm.model.instruction.WasmDefaultInstructionVisitor;
import org.teavm.backend.wasm.model.instruction.WasmGetGlobal;
import org.teavm.backend.wasm.model.instruction.WasmGetLocal;
import org.teavm.backend.wasm.model.instruction.WasmInstruction;
import org.teavm.backend.wasm.model.instruction.WasmInstructionList;
import org.teavm.backend.wasm.model.instruction.WasmInstructionVisitor;
import org.teavm.backend.wasm.model.instruction.WasmNullConstant;
import org.teavm.backend.wasm.model.instruction.WasmSetGlobal;
import org.teavm.backend.wasm.model.instruction.WasmStructNew;
import org.teavm.backend.wasm.model.instruction.WasmStructNewDefault;
import org.teavm.backend.wasm.model.instruction.WasmTypeInference;
import org.teavm.backend.wasm.render.WasmBinaryWriter;

/**
 * Cuts the start-up code into small functions.
 *
 * <p>TeaVM has a global for each string and class. wasmtime compiles all their initial values as one function, on which
 * Cranelift can spend minutes.
 */
final class Startup {
    private static final int CHUNK_INSTRUCTIONS = 200;
    private static final int CHUNK_ELEMENTS = 16;

    private final WasmModule module;
    private final Map<List<?>, WasmFunction> allocators = new HashMap<>();

    Startup(WasmModule module) {
        this.module = module;
    }

    /** Returns the function that replaces the start function. */
    WasmFunction split() {
        WasmFunction start = module.getStartFunction();
        if (!start.getLocalVariables().isEmpty()) {
            throw new IllegalStateException("the start function has locals");
        }
        splitStringList(start.getBody());
        WasmInstructionList statements = new WasmInstructionList();
        Set<WasmGlobal> wereNotNull = moveInitialValues(statements);
        statements.transferFrom(start.getBody());
        while (!statements.isEmpty()) {
            start.getBody().add(new WasmCall(takeChunk(statements, start.getType())));
        }
        assertNotNull(wereNotNull);
        return start;
    }

    /** Turns the initial values of references into statements. Returns the globals that this has made nullable. */
    private Set<WasmGlobal> moveInitialValues(WasmInstructionList statements) {
        Set<WasmGlobal> wereNotNull = new HashSet<>();
        for (WasmGlobal global : module.globals.stream().toList()) {
            WasmInstructionList value = global.getInitialValue();
            if (!(global.getType() instanceof WasmType.Reference type) || value.getLast() instanceof WasmNullConstant) {
                continue;
            }
            if (!type.isNullable()) {
                wereNotNull.add(global);
            }
            statements.transferFrom(withoutLongArrays(value, statements));
            statements.add(new WasmSetGlobal(global));
            global.setType(type.asNullable());
            global.setImmutable(false);
            value.add(new WasmNullConstant(type.asNullable()));
        }
        return wereNotNull;
    }

    /** Moves the first statements into a new function. It can end only where the operand stack is empty. */
    private WasmFunction takeChunk(WasmInstructionList statements, WasmFunctionType type) {
        WasmFunction chunk = add(type);
        WasmTypeInference stack = new WasmTypeInference();
        for (int n = 0; !statements.isEmpty() && (n < CHUNK_INSTRUCTIONS || !stack.typeStack.isEmpty()); n++) {
            WasmInstruction instruction = statements.getFirst();
            instruction.delete();
            instruction.acceptVisitor(stack);
            chunk.getBody().add(outline(instruction));
        }
        return chunk;
    }

    private void assertNotNull(Set<WasmGlobal> globals) {
        List<WasmInstruction> reads = new ArrayList<>();
        WasmDefaultInstructionVisitor finder = new WasmDefaultInstructionVisitor() {
            @Override
            public void visit(WasmGetGlobal read) {
                if (globals.contains(read.getGlobal())) {
                    reads.add(read);
                }
            }
        };
        module.functions.forEach(function -> finder.visitMany(function.getBody()));
        reads.forEach(read -> read.insertNext(new AsNotNull()));
    }

    /** Consumes a constant expression. Its long arrays are filled by statements, one element at a time. */
    private WasmInstructionList withoutLongArrays(WasmInstructionList expression, WasmInstructionList statements) {
        WasmTypeInference types = new WasmTypeInference();
        List<WasmInstructionList> stack = new ArrayList<>();
        while (!expression.isEmpty()) {
            WasmInstruction instruction = expression.getFirst();
            instruction.delete();
            instruction.acceptVisitor(types);
            List<WasmInstructionList> operands = stack.subList(types.typeStack.size() - 1, stack.size());
            WasmInstructionList value = new WasmInstructionList();
            if (instruction instanceof WasmArrayNewFixed array && array.getSize() > CHUNK_ELEMENTS) {
                WasmGlobal filled = fillArray(array.getType(), operands, statements);
                value.builder().getGlobal(filled).cast(array.getType().getNonNullReference());
            } else {
                operands.forEach(value::transferFrom);
                value.add(instruction);
            }
            operands.clear();
            stack.add(value);
        }
        return stack.get(0);
    }

    private WasmGlobal fillArray(WasmArray type, List<WasmInstructionList> elements, WasmInstructionList statements) {
        type.setImmutable(false);
        WasmGlobal global = new WasmGlobal(null, type.getReference());
        global.getInitialValue().add(new WasmNullConstant(type.getReference()));
        module.globals.add(global);
        statements.builder().i32Const(elements.size()).arrayNewDefault(type).setGlobal(global);
        for (int i = 0; i < elements.size(); i++) {
            if (!(elements.get(i).getLast() instanceof WasmNullConstant)) {
                statements.builder().getGlobal(global).i32Const(i);
                statements.transferFrom(elements.get(i));
                statements.add(new WasmArraySet(type));
            }
        }
        return global;
    }

    /** TeaVM pushes all string constants on the stack at once. */
    private static void splitStringList(WasmInstructionList body) {
        for (WasmInstruction at = body.getFirst(); at != null; at = at.getNext()) {
            if (!(at instanceof WasmArrayNewFixed array && at.getNext() instanceof WasmCall call)
                    || !call.getFunction().getName().contains("initStrings")) {
                continue;
            }
            WasmInstruction next = at;
            for (int i = 0; i < array.getSize(); i++) {
                next = next.getPrevious();
            }
            while (array.getSize() > CHUNK_ELEMENTS) {
                for (int i = 0; i < CHUNK_ELEMENTS; i++) {
                    next = next.getNext();
                }
                next.insertPrevious(new WasmArrayNewFixed(array.getType(), CHUNK_ELEMENTS));
                next.insertPrevious(new WasmCall(call.getFunction()));
                array.setSize(array.getSize() - CHUNK_ELEMENTS);
            }
        }
    }

    /** Replaces an allocation, which Cranelift expands to much code, with a call to a shared function. */
    private WasmInstruction outline(WasmInstruction instruction) {
        if (instruction instanceof WasmStructNewDefault struct) {
            return allocate(struct, struct.getType(), List.of());
        }
        if (instruction instanceof WasmStructNew struct) {
            List<WasmType> fields = struct.getType().getFields().stream().map(WasmField::getUnpackedType).toList();
            return allocate(struct, struct.getType(), fields);
        }
        if (instruction instanceof WasmArrayNewFixed array && array.getSize() <= CHUNK_ELEMENTS) {
            WasmType element = array.getType().getElementType().asUnpackedType();
            return allocate(array, array.getType(), Collections.nCopies(array.getSize(), element));
        }
        return instruction;
    }

    private WasmCall allocate(WasmInstruction allocation, WasmCompositeType type, List<WasmType> operands) {
        return new WasmCall(allocators.computeIfAbsent(List.of(type, operands.size()), key -> {
            WasmFunctionType signature = new WasmFunctionType(null, type.getNonNullReference(), operands);
            module.types.add(signature);
            WasmFunction function = add(signature);
            for (WasmType operand : operands) {
                WasmLocal local = new WasmLocal(operand);
                function.add(local);
                function.getBody().add(new WasmGetLocal(local));
            }
            function.getBody().add(allocation);
            return function;
        }));
    }

    private WasmFunction add(WasmFunctionType type) {
        WasmFunction function = new WasmFunction(type);
        module.functions.add(function);
        return function;
    }

    /** {@code ref.as_non_null}, which TeaVM's model lacks. Only the renderer may visit it. */
    private static final class AsNotNull extends WasmInstruction {
        private static final int OPCODE = 0xd4;

        @Override
        public void acceptVisitor(WasmInstructionVisitor renderer) {
            try {
                Field writer = renderer.getClass().getDeclaredField("writer");
                writer.setAccessible(true);
                ((WasmBinaryWriter) writer.get(renderer)).writeByte(OPCODE);
            } catch (ReflectiveOperationException error) {
                throw new IllegalStateException(error);
            }
        }
    }
}
