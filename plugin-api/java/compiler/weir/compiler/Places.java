package weir.compiler;

import java.util.List;
import org.teavm.model.BasicBlock;
import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.ElementModifier;
import org.teavm.model.FieldHolder;
import org.teavm.model.FieldReference;
import org.teavm.model.Instruction;
import org.teavm.model.MethodDescriptor;
import org.teavm.model.MethodHolder;
import org.teavm.model.Program;
import org.teavm.model.TextLocation;
import org.teavm.model.ValueType;
import org.teavm.model.Variable;
import org.teavm.model.emit.ProgramEmitter;
import org.teavm.model.instructions.GetFieldInstruction;
import org.teavm.model.instructions.InitClassInstruction;
import org.teavm.model.instructions.IntegerConstantInstruction;
import org.teavm.model.instructions.InvokeInstruction;
import org.teavm.model.instructions.PutFieldInstruction;
import weir.runtime.Failures;

/**
 * Gives each exception the file and line of the author's code that caused it, since there are no stack traces.
 *
 * <p>The author's code stores its place in a global whenever that changes, and Throwable's constructors copy the
 * global. So an exception from a library, or from a null reference, names the author's line too.
 */
final class Places implements ClassHolderTransformer {
    private static final String FAILURES = "weir.runtime.Failures";
    private static final FieldReference CURRENT = new FieldReference(FAILURES, "place");
    private static final FieldReference CREATED = new FieldReference("java.lang.Throwable", "weirPlace");

    private final OwnClasses own;
    private final List<String> sourceFiles;

    Places(OwnClasses own) {
        this.own = own;
        this.sourceFiles = own.sourceFiles();
    }

    List<String> sourceFiles() {
        return sourceFiles;
    }

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        if (own.contains(type.getName())) {
            int file = sourceFiles.indexOf(own.sourceFile(type.getName())) + 1;
            for (MethodHolder method : type.getMethods()) {
                if (method.getProgram() != null) {
                    method.getProgram().getBasicBlocks().forEach(block -> track(block, file));
                }
            }
        } else if (type.getName().equals(CREATED.getClassName())) {
            FieldHolder field = new FieldHolder(CREATED.getFieldName());
            field.setType(ValueType.INTEGER);
            type.addField(field);
            for (MethodHolder method : type.getMethods()) {
                if (method.getName().equals("<init>")) {
                    copyPlace(method.getProgram());
                }
            }
        } else if (type.getName().equals(FAILURES)) {
            MethodHolder method = type.getMethod(new MethodDescriptor("placeOf", Throwable.class, int.class));
            method.getModifiers().remove(ElementModifier.NATIVE);
            ProgramEmitter code = ProgramEmitter.create(method, context.getHierarchy());
            code.var(1, Throwable.class).getField(CREATED.getFieldName(), ValueType.INTEGER).returnValue();
        }
    }

    private static void track(BasicBlock block, int file) {
        int storedLine = 0;
        for (Instruction instruction : block) {
            TextLocation location = instruction.getLocation();
            if (location != null && location.getLine() > 0 && location.getLine() != storedLine) {
                storedLine = location.getLine();
                IntegerConstantInstruction place = new IntegerConstantInstruction();
                place.setConstant(file << Failures.LINE_BITS | storedLine);
                place.setReceiver(block.getProgram().createVariable());
                place.setLocation(location);
                instruction.insertPrevious(place);
                instruction.insertPrevious(put(null, CURRENT, place.getReceiver(), location));
            }
            // These can run other lines of the author.
            if (instruction instanceof InvokeInstruction || instruction instanceof InitClassInstruction) {
                storedLine = 0;
            }
        }
    }

    private static void copyPlace(Program constructor) {
        GetFieldInstruction place = new GetFieldInstruction();
        place.setField(CURRENT);
        place.setFieldType(ValueType.INTEGER);
        place.setReceiver(constructor.createVariable());
        constructor.basicBlockAt(0).addFirst(place);
        place.insertNext(put(constructor.variableAt(0), CREATED, place.getReceiver(), null));
    }

    private static Instruction put(Variable instance, FieldReference field, Variable value, TextLocation location) {
        PutFieldInstruction put = new PutFieldInstruction();
        put.setInstance(instance);
        put.setField(field);
        put.setFieldType(ValueType.INTEGER);
        put.setValue(value);
        put.setLocation(location);
        return put;
    }
}
