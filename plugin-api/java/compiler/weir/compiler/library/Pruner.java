package weir.compiler.library;

import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.teavm.asm.Opcodes;
import org.teavm.asm.Type;
import org.teavm.asm.commons.SimpleRemapper;
import org.teavm.asm.tree.AbstractInsnNode;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.FieldInsnNode;
import org.teavm.asm.tree.InsnList;
import org.teavm.asm.tree.InsnNode;
import org.teavm.asm.tree.LdcInsnNode;
import org.teavm.asm.tree.MethodInsnNode;
import org.teavm.asm.tree.TypeInsnNode;
import weir.compiler.library.ClassFiles.Origin;

/**
 * Cuts a class of the JDK loose from the parts of the JDK that are absent.
 *
 * <p>Nearly every class has a rarely taken path to one of them. Such a path fails the message when it is taken, instead
 * of failing every build that uses the class.
 */
final class Pruner {
    private static final Set<String> SERIALIZATION = Set.of(
            "readObject", "readObjectNoData", "readResolve", "writeObject", "writeReplace", "$deserializeLambda$");

    private final ClassFiles files;
    private final Map<String, Boolean> absence = new HashMap<>();

    Pruner(ClassFiles files) {
        this.files = files;
    }

    ClassNode prune(ClassNode original) {
        var type = Catalog.ZONE_READERS.matcher(original.name).matches()
                ? ClassFiles.rename(original, new SimpleRemapper(Opcodes.ASM9, Catalog.ZONE_ALIASES)) : original;
        type.interfaces.removeIf(this::isAbsent);
        type.methods.removeIf(method -> SERIALIZATION.contains(method.name));
        // TeaVM's error for a missing method is clearer than that for a native one.
        type.methods.removeIf(method -> (method.access & Opcodes.ACC_NATIVE) != 0);
        // Annotations and generic signatures only cost time, and name further classes.
        type.signature = null;
        type.visibleAnnotations = null;
        for (var field : type.fields) {
            field.signature = null;
            field.visibleAnnotations = null;
        }
        for (var method : type.methods) {
            method.signature = null;
            method.visibleAnnotations = null;
            for (var instruction : method.instructions.toArray()) {
                prune(method.instructions, instruction);
            }
        }
        return type;
    }

    /** Inserts code that fails the message, and names the class or member that is missing. */
    static void failBefore(InsnList code, AbstractInsnNode instruction, String missing) {
        code.insertBefore(instruction, new LdcInsnNode(missing.replace('/', '.')));
        code.insertBefore(instruction, new MethodInsnNode(Opcodes.INVOKESTATIC, "weir/library/Messages", "missing",
                "(Ljava/lang/String;)Ljava/lang/RuntimeException;"));
        code.insertBefore(instruction, new InsnNode(Opcodes.ATHROW));
    }

    private void prune(InsnList code, AbstractInsnNode instruction) {
        if (instruction instanceof FieldInsnNode field && constant(field) != null) {
            code.set(field, new LdcInsnNode(constant(field)));
        } else if (instruction instanceof MethodInsnNode call && formatsExceptionMessage(call)) {
            // Formatter would add patterns, BigDecimal and more to a filter that only parses a number.
            code.set(call, new MethodInsnNode(Opcodes.INVOKESTATIC, "weir/library/Messages", "format",
                    "(Ljava/lang/String;[Ljava/lang/Object;)Ljava/lang/String;"));
        } else if (instruction instanceof TypeInsnNode test && test.getOpcode() == Opcodes.INSTANCEOF) {
            if (isAbsent(test.desc)) {
                code.insertBefore(test, new InsnNode(Opcodes.POP));
                code.set(test, new InsnNode(Opcodes.ICONST_0));
            }
        } else {
            var missing = missing(instruction);
            if (missing != null) {
                failBefore(code, instruction, missing);
            }
        }
    }

    private static Object constant(FieldInsnNode field) {
        if (field.getOpcode() != Opcodes.GETSTATIC) {
            return null;
        }
        // The layout of arrays is passed only to patched methods, which ignore it.
        if (field.owner.equals("jdk/internal/misc/Unsafe") && field.name.startsWith("ARRAY_")) {
            return field.desc.equals("J") ? (Object) 0L : (Object) 0;
        }
        return Catalog.CONSTANTS.get(field.owner + "." + field.name);
    }

    private static boolean formatsExceptionMessage(MethodInsnNode call) {
        return call.owner.equals("java/lang/String")
                && (call.name.equals("formatted") || call.name.equals("format") && !call.desc.contains("Locale"))
                && call.getNext() instanceof MethodInsnNode next && next.name.equals("<init>")
                && (next.owner.endsWith("Exception") || next.owner.endsWith("Error"));
    }

    /** Returns the absent class or method that the instruction needs, or null. */
    private String missing(AbstractInsnNode instruction) {
        if (instruction instanceof TypeInsnNode type) {
            return isAbsent(type.desc) ? type.desc : null;
        }
        if (instruction instanceof LdcInsnNode load && load.cst instanceof Type type) {
            return isAbsent(type.getInternalName()) ? type.getInternalName() : null;
        }
        for (var used : Member.usedBy(instruction)) {
            if (isAbsent(used.owner()) || Catalog.REMOVED.contains(used.key())
                    || Catalog.REFLECTION.contains(used.key())) {
                return used.key();
            }
        }
        return null;
    }

    private boolean isAbsent(String type) {
        return absence.computeIfAbsent(type, name -> Catalog.isPlatform(name)
                && (Catalog.HIDDEN_FROM_JDK.matcher(name).matches() || files.origin(name) == Origin.NONE));
    }
}
