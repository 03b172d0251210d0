package weir.compiler.library;

import org.teavm.asm.Opcodes;
import org.teavm.asm.tree.AbstractInsnNode;
import org.teavm.asm.tree.InsnList;
import org.teavm.asm.tree.LdcInsnNode;
import org.teavm.asm.tree.MethodInsnNode;

/** Keeps the pattern engine out of a filter that only splits at a fixed character, as in {@code split(",")}. */
final class PlainSplits {
    private PlainSplits() {
    }

    static void rewrite(InsnList code, MethodInsnNode call) {
        if (!call.owner.equals("java/lang/String") || !call.name.equals("split")) {
            return;
        }
        var argument = call.getPrevious();
        if (call.desc.contains(";I)")) {
            argument = isSmallInteger(argument) ? argument.getPrevious() : null;
        }
        if (argument instanceof LdcInsnNode load && load.cst instanceof String pattern && isPlain(pattern)) {
            code.set(load, new LdcInsnNode((int) pattern.charAt(pattern.length() - 1)));
            call.name = "splitAt";
            call.desc = call.desc.replace("(Ljava/lang/String;", "(C");
        }
    }

    private static boolean isSmallInteger(AbstractInsnNode instruction) {
        int opcode = instruction.getOpcode();
        return opcode >= Opcodes.ICONST_M1 && opcode <= Opcodes.ICONST_5 || opcode == Opcodes.BIPUSH;
    }

    private static boolean isPlain(String pattern) {
        return pattern.matches("[ -~\t\n&&[^.$|()\\[{^?*+\\\\]]|\\\\\\p{Punct}");
    }
}
