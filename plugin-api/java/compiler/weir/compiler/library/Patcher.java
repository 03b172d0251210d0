package weir.compiler.library;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.teavm.model.*;
import org.teavm.model.emit.ProgramEmitter;
import org.teavm.model.emit.ValueEmitter;
import org.teavm.model.instructions.*;

/** Replaces the library methods that need JavaScript or differ from the JDK, and makes division by zero throw. */
final class Patcher implements ClassHolderTransformer {
    private static final String PATCHES = "weir.library.Patches";
    private static final Map<String, Set<String>> REPLACED = Map.of(
            "java.lang.Throwable", Set.of("fillInStackTrace", "ensureStackTrace"),
            "java.lang.Thread", Set.of("setCurrentThread"),
            "java.lang.System", Set.of("currentTimeMillis", "nanoTime"),
            "java.lang.Math", Set.of("random", "log", "exp", "pow", "round", "rint"),
            "java.lang.Integer", Set.of("decodeDigit"),
            "java.lang.Long", Set.of("decodeDigit"),
            "java.lang.String", Set.of("isBlank"),
            "org.teavm.runtime.heap.Heap", Set.of("init"),
            "org.teavm.backend.wasm.runtime.WasmGCSupport", Set.of("putCharStdout", "putCharStderr"));

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        for (var method : type.getMethods()) {
            if (REPLACED.getOrDefault(type.getName(), Set.of()).contains(method.getName())) {
                forward(method, PATCHES, context);
            } else if (method.getProgram() != null && !type.getName().equals(PATCHES) && !type.getName().startsWith("org.teavm.")) {
                revealImplicitExceptions(method.getProgram());
                checkDivisions(method.getProgram());
            }
        }
    }

    /** Makes a method call the static method of the same name in another class. */
    private static void forward(MethodHolder method, String to, ClassHolderTransformerContext context) {
        method.getModifiers().remove(ElementModifier.NATIVE);
        for (var name : List.of("Import", "Intrinsified", "DelegateTo", "Unmanaged", "NoSideEffects")) {
            var annotation = "org.teavm.interop." + name;
            if (method.getAnnotations().get(annotation) != null) method.getAnnotations().remove(annotation);
        }
        var code = ProgramEmitter.create(method, context.getHierarchy());
        var arguments = new ArrayList<ValueEmitter>();
        if (!method.hasModifier(ElementModifier.STATIC)) arguments.add(code.var(0, ValueType.object(method.getOwnerName())));
        for (int i = 0; i < method.parameterCount(); i++) arguments.add(code.var(i + 1, method.parameterType(i)));
        var result = code.invoke(to, method.getName(), method.getResultType(), arguments.toArray(ValueEmitter[]::new));
        if (method.getResultType() == ValueType.VOID) code.exit();
        else result.returnValue();
    }

    /** TeaVM's type analysis misses the exceptions of its own checks, so a handler that uses one would trap. */
    private static void revealImplicitExceptions(Program program) {
        var seen = new HashSet<List<BasicBlock>>();
        for (var block : program.getBasicBlocks()) {
            var handlers = block.getTryCatchBlocks().stream().map(TryCatchBlock::getHandler).toList();
            if (handlers.isEmpty() || !seen.add(handlers)) continue;
            var call = new InvokeInstruction();
            call.setType(InvocationType.SPECIAL);
            call.setMethod(new MethodReference(PATCHES, "seemToThrow", ValueType.VOID));
            block.addFirst(call);
        }
    }

    private static void checkDivisions(Program program) {
        var positive = new HashSet<Variable>();
        for (var block : program.getBasicBlocks()) {
            for (var instruction : block) {
                if (instruction instanceof IntegerConstantInstruction c && c.getConstant() > 0) positive.add(c.getReceiver());
                if (instruction instanceof LongConstantInstruction c && c.getConstant() > 0) positive.add(c.getReceiver());
                if (!(instruction instanceof BinaryInstruction binary) || positive.contains(binary.getSecondOperand())) continue;
                var name = switch (binary.getOperation()) { case DIVIDE -> "divide"; case MODULO -> "remainder"; default -> null; };
                var type = switch (binary.getOperandType()) { case INT -> ValueType.INTEGER; case LONG -> ValueType.LONG; default -> null; };
                if (name == null || type == null) continue;
                var call = new InvokeInstruction();
                call.setType(InvocationType.SPECIAL);
                call.setMethod(new MethodReference(PATCHES, name, type, type, type));
                call.setArguments(binary.getFirstOperand(), binary.getSecondOperand());
                call.setReceiver(binary.getReceiver());
                call.setLocation(binary.getLocation());
                binary.replace(call);
            }
        }
    }
}
