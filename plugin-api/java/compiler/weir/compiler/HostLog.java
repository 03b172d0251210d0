package weir.compiler;

import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.MethodDescriptor;
import org.teavm.model.MethodHolder;
import org.teavm.model.emit.ProgramEmitter;

/** Connects the SDK's log, which writes to standard error on a JVM, to the host. */
final class HostLog implements ClassHolderTransformer {
    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        if (type.getName().equals("weir.Log")) {
            MethodHolder write = type.getMethod(new MethodDescriptor("write", int.class, String.class, void.class));
            ProgramEmitter code = ProgramEmitter.create(write, context.getHierarchy());
            code.invoke("weir.runtime.Host", "log", code.var(1, int.class), code.var(2, String.class)).exit();
        }
    }
}
