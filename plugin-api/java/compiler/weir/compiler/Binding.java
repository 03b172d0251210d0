package weir.compiler;

import java.util.List;
import java.util.Objects;
import org.teavm.asm.ClassWriter;
import org.teavm.asm.MethodVisitor;
import org.teavm.asm.Opcodes;
import org.teavm.asm.Type;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.MethodNode;
import weir.internal.JsonText;

/** Describes an extension, and generates the class that creates it. TeaVM does not check access, so that is free. */
final class Binding {
    private static final String GENERATED = "weir/runtime/Binding";

    private final ClassPath path;
    private final ClassNode type;
    private final Api api;
    private final String name;
    /** The type of the constructor's parameter, or null. */
    private final Setting config;

    /** Without a {@code name}, the extension has that of its annotation or class. */
    Binding(ClassPath path, ClassNode type, Api api, String name) {
        this.path = path;
        this.type = type;
        this.api = api;
        this.name = name != null ? name : annotation("name", OwnClasses.javaName(type.name));
        this.config = findConfig();
    }

    /** Returns the result of {@code describe}. */
    String description() {
        return "{\"class\":" + JsonText.quote(name) + ",\"kinds\":[\"" + api.kind() + "\"],\"version\":"
                + JsonText.quote(annotation("version", "0.0.0")) + ",\"contract\":\"1.0\",\"schema\":"
                + (config == null ? Settings.EMPTY_SCHEMA : config.schema()) + "}";
    }

    /** Adds the generated class to the class path. */
    void define() {
        ClassWriter writer = new ClassWriter(ClassWriter.COMPUTE_MAXS);
        writer.visit(Opcodes.V17, Opcodes.ACC_FINAL, GENERATED, null, "java/lang/Object", null);
        MethodVisitor code =
                writer.visitMethod(Opcodes.ACC_STATIC, "start", "(Ljava/lang/String;)Ljava/lang/String;", null, null);
        code.visitTypeInsn(Opcodes.NEW, type.name);
        code.visitInsn(Opcodes.DUP);
        if (config != null) {
            config.pushConverter().accept(code);
            code.visitVarInsn(Opcodes.ALOAD, 0);
            code.visitMethodInsn(Opcodes.INVOKESTATIC, "weir/Json", "parse", "(Ljava/lang/String;)Lweir/Json;", false);
            code.visitMethodInsn(Opcodes.INVOKEINTERFACE, Settings.CONVERTER, "convert", Settings.CONVERT, true);
            code.visitTypeInsn(Opcodes.CHECKCAST, config.type());
        }
        String constructor = config == null ? "()V" : "(L" + config.type() + ";)V";
        code.visitMethodInsn(Opcodes.INVOKESPECIAL, type.name, "<init>", constructor, false);
        code.visitMethodInsn(Opcodes.INVOKESTATIC, api.starter(), "start", "(L" + api.type() + ";)Ljava/lang/String;",
                false);
        code.visitInsn(Opcodes.ARETURN);
        code.visitMaxs(0, 0);
        path.define(GENERATED, writer.toByteArray());
    }

    private String annotation(String element, String fallback) {
        return Objects.requireNonNullElse(Annotations.text(type.invisibleAnnotations, "Extension", element), fallback);
    }

    private Setting findConfig() {
        String className = OwnClasses.javaName(type.name);
        List<MethodNode> constructors = type.methods.stream()
                .filter(method -> method.name.equals("<init>") && (method.access & Opcodes.ACC_PRIVATE) == 0)
                .toList();
        // RocketMQ and Pulsar always use the constructor without parameters.
        boolean isConfigurable = api == Api.FILTER || api == Api.LISTER;
        List<String> records = constructors.stream()
                .map(constructor -> Type.getArgumentTypes(constructor.desc))
                .filter(parameters -> isConfigurable && parameters.length == 1 && isRecord(parameters[0]))
                .map(parameters -> parameters[0].getInternalName())
                .toList();
        if (records.size() > 1) {
            throw new Refusal(className + " has several constructors that take a record; keep one");
        }
        if (records.size() == 1) {
            return new Settings(path).ofRecord(path.declarations(records.get(0)));
        }
        if (constructors.stream().noneMatch(constructor -> constructor.desc.equals("()V"))) {
            throw new Refusal(className + " needs a public constructor without parameters"
                    + (isConfigurable ? ", or one that takes its configuration as a record" : ""));
        }
        return null;
    }

    private boolean isRecord(Type parameter) {
        return parameter.getSort() == Type.OBJECT && Settings.isRecord(path.declarations(parameter.getInternalName()));
    }
}
