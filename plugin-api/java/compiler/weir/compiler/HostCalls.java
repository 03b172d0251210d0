package weir.compiler;

import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.MethodDescriptor;
import org.teavm.model.MethodHolder;
import org.teavm.model.emit.ProgramEmitter;

/** Connects the SDK's log and tables, which serve unit tests on a JVM, to the host. */
final class HostCalls implements ClassHolderTransformer {
    private static final String TABLES = "weir.runtime.HostTables";

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        if (type.getName().equals("weir.Log")) {
            MethodHolder write = type.getMethod(new MethodDescriptor("write", int.class, String.class, void.class));
            ProgramEmitter code = ProgramEmitter.create(write, context.getHierarchy());
            code.invoke("weir.runtime.Host", "log", code.var(1, int.class), code.var(2, String.class)).exit();
        } else if (type.getName().equals("weir.Table")) {
            Class<String> text = String.class;
            MethodHolder declare = type.getMethod(new MethodDescriptor("declareToHost", text, text, void.class));
            ProgramEmitter code = ProgramEmitter.create(declare, context.getHierarchy());
            code.invoke(TABLES, "declare", code.var(1, text), code.var(2, text)).exit();
            MethodHolder read = type.getMethod(new MethodDescriptor("read", text, text, text, text));
            code = ProgramEmitter.create(read, context.getHierarchy());
            code.invoke(TABLES, "read", read.getResultType(), code.var(1, text), code.var(2, text), code.var(3, text))
                    .returnValue();
        }
    }
}
