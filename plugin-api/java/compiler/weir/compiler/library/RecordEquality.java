package weir.compiler.library;

import java.util.List;
import org.teavm.asm.Label;
import org.teavm.asm.Opcodes;
import org.teavm.asm.Type;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.InvokeDynamicInsnNode;
import org.teavm.asm.tree.MethodNode;

/** Generates a record's {@code equals}. TeaVM's compares with {@code ==}, which is wrong for NaN and for -0.0. */
final class RecordEquality {
    private RecordEquality() {
    }

    static void apply(ClassNode type) {
        for (var method : type.methods) {
            if (!method.name.equals("equals")) {
                continue;
            }
            for (var instruction : method.instructions.toArray()) {
                if (instruction instanceof InvokeDynamicInsnNode call
                        && call.bsm.getOwner().equals("java/lang/runtime/ObjectMethods")) {
                    generate(type.name, method, Member.usedBy(call));
                }
            }
        }
    }

    private static void generate(String record, MethodNode method, List<Member> components) {
        method.instructions.clear();
        method.localVariables = null;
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
                var box = type.getSort() == Type.LONG ? "Long" : type.getSort() == Type.FLOAT ? "Float" : "Double";
                method.visitMethodInsn(Opcodes.INVOKESTATIC, "java/lang/" + box, "compare",
                        Type.getMethodDescriptor(Type.INT_TYPE, type, type), false);
                method.visitJumpInsn(Opcodes.IFNE, target);
            }
            default -> method.visitJumpInsn(Opcodes.IF_ICMPNE, target);
        }
    }
}
