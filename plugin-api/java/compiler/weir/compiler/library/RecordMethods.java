package weir.compiler.library;

import java.util.List;
import org.teavm.asm.Label;
import org.teavm.asm.Opcodes;
import org.teavm.asm.Type;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.InvokeDynamicInsnNode;
import org.teavm.asm.tree.MethodNode;

/**
 * Generates a record's {@code equals} and {@code hashCode} as a JVM does.
 *
 * <p>TeaVM's compares with {@code ==}, which is wrong for NaN and for -0.0, and starts the hash at 1 instead of 0.
 */
final class RecordMethods {
    private static final int HASH_MULTIPLIER = 31;

    private RecordMethods() {
    }

    static void apply(ClassNode type) {
        for (var method : type.methods) {
            for (var instruction : method.instructions.toArray()) {
                if (instruction instanceof InvokeDynamicInsnNode call
                        && call.bsm.getOwner().equals("java/lang/runtime/ObjectMethods")) {
                    switch (method.name) {
                        case "equals" -> generateEquals(type.name, emptied(method), Member.usedBy(call));
                        case "hashCode" -> generateHash(type.name, emptied(method), Member.usedBy(call));
                        default -> { }
                    }
                }
            }
        }
    }

    private static MethodNode emptied(MethodNode method) {
        method.instructions.clear();
        method.localVariables = null;
        return method;
    }

    private static void generateHash(String record, MethodNode method, List<Member> components) {
        method.visitInsn(Opcodes.ICONST_0);
        for (var component : components) {
            method.visitIntInsn(Opcodes.BIPUSH, HASH_MULTIPLIER);
            method.visitInsn(Opcodes.IMUL);
            method.visitVarInsn(Opcodes.ALOAD, 0);
            method.visitFieldInsn(Opcodes.GETFIELD, record, component.name(), component.descriptor());
            hash(method, Type.getType(component.descriptor()));
            method.visitInsn(Opcodes.IADD);
        }
        method.visitInsn(Opcodes.IRETURN);
        method.visitMaxs(3, 1);
    }

    private static void hash(MethodNode method, Type type) {
        switch (type.getSort()) {
            case Type.OBJECT, Type.ARRAY -> method.visitMethodInsn(Opcodes.INVOKESTATIC, "java/util/Objects",
                    "hashCode", "(Ljava/lang/Object;)I", false);
            case Type.BOOLEAN, Type.LONG, Type.FLOAT, Type.DOUBLE -> method.visitMethodInsn(Opcodes.INVOKESTATIC,
                    box(type), "hashCode", Type.getMethodDescriptor(Type.INT_TYPE, type), false);
            // The other integers are their own hash.
            default -> { }
        }
    }

    /** Returns the wrapper class of a primitive type other than int and char. */
    private static String box(Type type) {
        var name = type.getClassName();
        return "java/lang/" + Character.toUpperCase(name.charAt(0)) + name.substring(1);
    }

    private static void generateEquals(String record, MethodNode method, List<Member> components) {
        var different = new Label();
        method.visitVarInsn(Opcodes.ALOAD, 1);
        method.visitTypeInsn(Opcodes.INSTANCEOF, record);
        method.visitJumpInsn(Opcodes.IFEQ, different);
        for (var component : components) {
            for (int variable = 0; variable < 2; variable++) {
                method.visitVarInsn(Opcodes.ALOAD, variable);
                method.visitTypeInsn(Opcodes.CHECKCAST, record);
                method.visitFieldInsn(Opcodes.GETFIELD, record, component.name(), component.descriptor());
            }
            jumpIfDifferent(method, Type.getType(component.descriptor()), different);
        }
        method.visitInsn(Opcodes.ICONST_1);
        method.visitInsn(Opcodes.IRETURN);
        method.visitLabel(different);
        method.visitInsn(Opcodes.ICONST_0);
        method.visitInsn(Opcodes.IRETURN);
        method.visitMaxs(4, 2);
    }

    private static void jumpIfDifferent(MethodNode method, Type type, Label target) {
        switch (type.getSort()) {
            case Type.OBJECT, Type.ARRAY -> {
                method.visitMethodInsn(Opcodes.INVOKESTATIC, "java/util/Objects", "equals",
                        "(Ljava/lang/Object;Ljava/lang/Object;)Z", false);
                method.visitJumpInsn(Opcodes.IFEQ, target);
            }
            case Type.LONG, Type.FLOAT, Type.DOUBLE -> {
                method.visitMethodInsn(Opcodes.INVOKESTATIC, box(type), "compare",
                        Type.getMethodDescriptor(Type.INT_TYPE, type, type), false);
                method.visitJumpInsn(Opcodes.IFNE, target);
            }
            default -> method.visitJumpInsn(Opcodes.IF_ICMPNE, target);
        }
    }
}
