package weir.compiler.library;

import java.util.Map;
import java.util.Set;
import org.teavm.asm.Opcodes;
import org.teavm.asm.Type;
import org.teavm.asm.tree.AbstractInsnNode;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.FieldInsnNode;
import org.teavm.asm.tree.InsnList;
import org.teavm.asm.tree.InsnNode;
import org.teavm.asm.tree.IntInsnNode;
import org.teavm.asm.tree.InvokeDynamicInsnNode;
import org.teavm.asm.tree.JumpInsnNode;
import org.teavm.asm.tree.LabelNode;
import org.teavm.asm.tree.LdcInsnNode;
import org.teavm.asm.tree.MethodInsnNode;
import org.teavm.asm.tree.MethodNode;
import org.teavm.asm.tree.MultiANewArrayInsnNode;
import org.teavm.asm.tree.TryCatchBlockNode;
import org.teavm.asm.tree.TypeInsnNode;
import org.teavm.asm.tree.VarInsnNode;

/** Rewrites the instructions that TeaVM translates with other results than a JVM's, before it optimizes them. */
final class LanguageRules {
    private static final String LANGUAGE = "weir/library/Language";
    private static final String ASSERTIONS_DISABLED = "$assertionsDisabled";
    private static final Set<String> ARRAY_INTERFACES = Set.of("java/io/Serializable", "java/lang/Cloneable");
    private static final Map<Integer, Member> ARITHMETIC = Map.of(
            Opcodes.IDIV, new Member(LANGUAGE, "divide", "(II)I"),
            Opcodes.LDIV, new Member(LANGUAGE, "divide", "(JJ)J"),
            Opcodes.IREM, new Member(LANGUAGE, "remainder", "(II)I"),
            Opcodes.LREM, new Member(LANGUAGE, "remainder", "(JJ)J"),
            Opcodes.FREM, new Member(LANGUAGE, "remainder", "(FF)F"),
            Opcodes.DREM, new Member(LANGUAGE, "remainder", "(DD)D"));
    private static final Map<Integer, String> USES = Map.of(Opcodes.ISTORE, "(I)V", Opcodes.LSTORE, "(J)V",
            Opcodes.FSTORE, "(F)V", Opcodes.DSTORE, "(D)V", Opcodes.ASTORE, "(Ljava/lang/Object;)V");

    private final MethodNode method;
    private final InsnList code;
    private final boolean application;

    private LanguageRules(MethodNode method, boolean application) {
        this.method = method;
        this.application = application;
        code = method.instructions;
    }

    static void apply(ClassNode type) {
        if (type.name.equals(LANGUAGE)) {
            return;
        }
        for (var method : type.methods) {
            new LanguageRules(method, Catalog.isApplication(type.name)).apply();
        }
        RecordMethods.apply(type);
        // Even an empty initializer makes TeaVM check, on each use of the class, whether it has run.
        type.methods.removeIf(method -> method.name.equals("<clinit>") && isEmpty(method));
    }

    private void apply() {
        // An instance has one thread, and TeaVM's monitors need an event loop.
        method.access &= ~Opcodes.ACC_SYNCHRONIZED;
        method.maxStack += 2;
        boolean initializer = method.name.equals("<clinit>");
        if (initializer) {
            removeAssertionStatus();
        }
        for (var instruction : code.toArray()) {
            if (application) {
                Member.usedBy(instruction).stream().map(Member::key).filter(Catalog.REFLECTION::contains)
                        .forEach(reflection -> Pruner.failBefore(code, instruction, reflection));
            }
            rewrite(instruction);
        }
        if (initializer && (application || callsMethods())) {
            handleFailure();
        }
    }

    private void rewrite(AbstractInsnNode instruction) {
        switch (instruction.getOpcode()) {
            case Opcodes.IDIV, Opcodes.LDIV, Opcodes.IREM, Opcodes.LREM, Opcodes.FREM, Opcodes.DREM -> {
                if (!isPositiveInteger(instruction.getPrevious())) {
                    var operation = ARITHMETIC.get(instruction.getOpcode());
                    code.set(instruction, call(operation.name(), operation.descriptor()));
                }
            }
            // TeaVM subtracts from zero, which loses the sign of a zero.
            case Opcodes.FNEG -> multiply(instruction, -1f, Opcodes.FMUL);
            case Opcodes.DNEG -> multiply(instruction, -1d, Opcodes.DMUL);
            case Opcodes.NEWARRAY, Opcodes.ANEWARRAY -> {
                if (!isPositiveInteger(instruction.getPrevious())) {
                    code.insertBefore(instruction, call("arraySize", "(I)I"));
                }
            }
            case Opcodes.MULTIANEWARRAY -> checkSizes((MultiANewArrayInsnNode) instruction);
            case Opcodes.MONITORENTER -> code.set(instruction, call("lock", "(Ljava/lang/Object;)V"));
            case Opcodes.MONITOREXIT -> code.set(instruction, new InsnNode(Opcodes.POP));
            case Opcodes.GETSTATIC -> readStatic((FieldInsnNode) instruction);
            case Opcodes.INVOKEVIRTUAL -> PlainSplits.rewrite(code, (MethodInsnNode) instruction);
            case Opcodes.INSTANCEOF -> includeArrays((TypeInsnNode) instruction);
            case Opcodes.INVOKEDYNAMIC -> includeArrays((InvokeDynamicInsnNode) instruction);
            case Opcodes.INVOKESTATIC -> checkCopy((MethodInsnNode) instruction);
            default -> {
                if (application && mayThrowImplicitly(instruction.getOpcode())) {
                    keep(instruction);
                }
            }
        }
    }

    private void multiply(AbstractInsnNode instruction, Object factor, int opcode) {
        code.insertBefore(instruction, new LdcInsnNode(factor));
        code.set(instruction, new InsnNode(opcode));
    }

    /** TeaVM's arrays implement no interface. */
    private void includeArrays(TypeInsnNode test) {
        if (application && ARRAY_INTERFACES.contains(test.desc)) {
            code.insertBefore(test, new InsnNode(Opcodes.DUP));
            code.insert(test, call("orArray", "(Ljava/lang/Object;Z)Z"));
        }
    }

    /** A switch with patterns passes its value and the first label to try, and receives the label that matches. */
    private void includeArrays(InvokeDynamicInsnNode choice) {
        if (!application || !choice.bsm.getName().equals("typeSwitch")) {
            return;
        }
        for (int label = 0; label < choice.bsmArgs.length; label++) {
            if (choice.bsmArgs[label] instanceof Type type && ARRAY_INTERFACES.contains(type.getInternalName())) {
                method.maxStack += 2;
                code.insertBefore(choice, new InsnNode(Opcodes.DUP2));
                code.insert(choice, call("orArrayLabel", "(Ljava/lang/Object;III)I"));
                code.insert(choice, new LdcInsnNode(label));
            }
        }
    }

    /** Apart from the application, only {@code toArray} and its helper copy into an array of an unknown type. */
    private void checkCopy(MethodInsnNode call) {
        if (call.owner.equals("java/lang/System") && call.name.equals("arraycopy")
                && (application || method.name.equals("toArray") || method.desc.contains("Ljava/lang/Class;"))) {
            call.name = "checkedArraycopy";
        }
    }

    /** TeaVM drops a read or a cast that only fills an unused variable, and with it the exception. */
    private void keep(AbstractInsnNode instruction) {
        if (instruction.getNext() instanceof VarInsnNode store && USES.containsKey(store.getOpcode())) {
            var descriptor = USES.get(store.getOpcode());
            boolean wide = store.getOpcode() == Opcodes.LSTORE || store.getOpcode() == Opcodes.DSTORE;
            code.insertBefore(store, new InsnNode(wide ? Opcodes.DUP2 : Opcodes.DUP));
            code.insertBefore(store, call("use", descriptor));
        }
    }

    private void checkSizes(MultiANewArrayInsnNode allocation) {
        int first = method.maxLocals;
        method.maxLocals += allocation.dims;
        for (int i = allocation.dims - 1; i >= 0; i--) {
            code.insertBefore(allocation, call("arraySize", "(I)I"));
            code.insertBefore(allocation, new VarInsnNode(Opcodes.ISTORE, first + i));
        }
        for (int i = 0; i < allocation.dims; i++) {
            code.insertBefore(allocation, new VarInsnNode(Opcodes.ILOAD, first + i));
        }
    }

    private void readStatic(FieldInsnNode field) {
        if (field.name.equals(ASSERTIONS_DISABLED)) {
            // A JVM disables assertions by default. With a plain jump, TeaVM does not compile what they call.
            if (field.getNext() instanceof JumpInsnNode jump && jump.getOpcode() == Opcodes.IFNE) {
                jump.setOpcode(Opcodes.GOTO);
                code.remove(field);
            } else {
                code.set(field, new InsnNode(Opcodes.ICONST_1));
            }
        } else if (application && Catalog.isApplication(field.owner)) {
            code.insert(field, call("checkInitializers", "()V"));
        }
    }

    /** Removes {@code $assertionsDisabled = !X.class.desiredAssertionStatus()}. */
    private void removeAssertionStatus() {
        AbstractInsnNode start = null;
        for (var instruction : code.toArray()) {
            if (instruction instanceof MethodInsnNode call && call.name.equals("desiredAssertionStatus")
                    && call.getPrevious() instanceof LdcInsnNode) {
                start = call.getPrevious();
            } else if (start != null && instruction instanceof FieldInsnNode field
                    && field.name.equals(ASSERTIONS_DISABLED)) {
                for (var end = field.getNext(); start != end;) {
                    var next = start.getNext();
                    if (start.getOpcode() >= 0) {
                        code.remove(start);
                    }
                    start = next;
                }
                return;
            }
        }
    }

    /** TeaVM regards a class as initialized even if its initializer threw. */
    private void handleFailure() {
        if (isEmpty(method)) {
            return;
        }
        var start = new LabelNode();
        var handler = new LabelNode();
        code.insert(start);
        code.add(handler);
        code.add(call(application ? "initializerFailed" : "abort", "(Ljava/lang/Throwable;)Ljava/lang/Error;"));
        code.add(new InsnNode(Opcodes.ATHROW));
        method.tryCatchBlocks.add(new TryCatchBlockNode(start, handler, handler, "java/lang/Throwable"));
    }

    /** Other initializers of the library do not fail, and without a handler TeaVM can run them at the start. */
    private boolean callsMethods() {
        for (var instruction : code) {
            if (instruction instanceof MethodInsnNode call && !call.name.equals("<init>")
                    && !call.name.equals("$values")) {
                return true;
            }
        }
        return false;
    }

    private static boolean isEmpty(MethodNode method) {
        for (var instruction : method.instructions) {
            if (instruction.getOpcode() >= 0 && instruction.getOpcode() != Opcodes.RETURN) {
                return false;
            }
        }
        return true;
    }

    private static boolean mayThrowImplicitly(int opcode) {
        return opcode >= Opcodes.IALOAD && opcode <= Opcodes.SALOAD || opcode == Opcodes.ARRAYLENGTH
                || opcode == Opcodes.GETFIELD || opcode == Opcodes.CHECKCAST;
    }

    private static boolean isPositiveInteger(AbstractInsnNode instruction) {
        return switch (instruction.getOpcode()) {
            case Opcodes.ICONST_1, Opcodes.ICONST_2, Opcodes.ICONST_3, Opcodes.ICONST_4, Opcodes.ICONST_5 -> true;
            case Opcodes.BIPUSH, Opcodes.SIPUSH -> ((IntInsnNode) instruction).operand > 0;
            case Opcodes.LDC -> {
                var value = ((LdcInsnNode) instruction).cst;
                yield (value instanceof Integer || value instanceof Long) && ((Number) value).longValue() > 0;
            }
            default -> false;
        };
    }

    private static MethodInsnNode call(String name, String descriptor) {
        return new MethodInsnNode(Opcodes.INVOKESTATIC, LANGUAGE, name, descriptor);
    }
}
