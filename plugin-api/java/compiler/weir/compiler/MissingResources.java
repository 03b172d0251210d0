package weir.compiler;

import java.io.InputStream;
import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.MethodDescriptor;
import org.teavm.model.MethodHolder;
import org.teavm.model.ValueType;
import org.teavm.model.emit.ProgramEmitter;

/** Makes reading a resource fail the message. None are embedded, so TeaVM would return null where a JVM does not. */
final class MissingResources implements ClassHolderTransformer {
    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        if (type.getName().equals("java.lang.ClassLoader")) {
            MethodHolder open =
                    type.getMethod(new MethodDescriptor("getResourceAsStream", String.class, InputStream.class));
            ProgramEmitter code = ProgramEmitter.create(open, context.getHierarchy());
            code.invoke("weir.runtime.Host", "unsupported", ValueType.parse(RuntimeException.class),
                    code.constant("resources are not available; put the data into the configuration")).raise();
        }
    }
}
