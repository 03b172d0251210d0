package weir.compiler.library;

import java.util.HashSet;
import java.util.List;
import org.teavm.model.BasicBlock;
import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.MethodReference;
import org.teavm.model.Program;
import org.teavm.model.TryCatchBlock;
import org.teavm.model.ValueType;
import org.teavm.model.instructions.InvocationType;
import org.teavm.model.instructions.InvokeInstruction;

/** TeaVM's type analysis misses the exceptions of its own checks, so a handler that uses one would trap. */
final class ImplicitExceptions implements ClassHolderTransformer {
    private static final MethodReference SEEM_TO_THROW =
            new MethodReference("weir.library.Language", "seemToThrow", ValueType.VOID);

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        if (type.getName().startsWith("org.teavm.")) {
            return;
        }
        for (var method : type.getMethods()) {
            if (method.getProgram() != null) {
                reveal(method.getProgram());
            }
        }
    }

    private static void reveal(Program program) {
        var seen = new HashSet<List<BasicBlock>>();
        for (var block : program.getBasicBlocks()) {
            var handlers = block.getTryCatchBlocks().stream().map(TryCatchBlock::getHandler).toList();
            if (!handlers.isEmpty() && seen.add(handlers)) {
                var call = new InvokeInstruction();
                call.setType(InvocationType.SPECIAL);
                call.setMethod(SEEM_TO_THROW);
                block.addFirst(call);
            }
        }
    }
}
