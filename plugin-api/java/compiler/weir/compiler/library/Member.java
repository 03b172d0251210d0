package weir.compiler.library;

import java.util.Arrays;
import java.util.List;
import org.teavm.asm.Handle;
import org.teavm.asm.tree.AbstractInsnNode;
import org.teavm.asm.tree.FieldInsnNode;
import org.teavm.asm.tree.InvokeDynamicInsnNode;
import org.teavm.asm.tree.MethodInsnNode;

/** A field or method that an instruction names. */
record Member(String owner, String name, String descriptor) {
    /** Returns the members that an instruction accesses, calls or makes a lambda of. */
    static List<Member> usedBy(AbstractInsnNode instruction) {
        if (instruction instanceof MethodInsnNode call) {
            return List.of(new Member(call.owner, call.name, call.desc));
        }
        if (instruction instanceof FieldInsnNode field) {
            return List.of(new Member(field.owner, field.name, field.desc));
        }
        if (instruction instanceof InvokeDynamicInsnNode lambda) {
            return Arrays.stream(lambda.bsmArgs).filter(Handle.class::isInstance).map(Handle.class::cast)
                    .map(handle -> new Member(handle.getOwner(), handle.getName(), handle.getDesc())).toList();
        }
        return List.of();
    }

    /** Returns {@code OWNER.NAME}, the form that the {@link Catalog} uses. */
    String key() {
        return owner + "." + name;
    }
}
