package weir.compiler.library;

import java.util.HashMap;
import java.util.Set;
import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.MethodReference;
import org.teavm.model.Program;
import org.teavm.model.ValueType;
import org.teavm.model.Variable;
import org.teavm.model.instructions.ArrayElementType;
import org.teavm.model.instructions.ConstructArrayInstruction;
import org.teavm.model.instructions.GetFieldInstruction;
import org.teavm.model.instructions.InvocationType;
import org.teavm.model.instructions.InvokeInstruction;
import org.teavm.model.instructions.PutElementInstruction;
import org.teavm.model.instructions.StringConstantInstruction;
import org.teavm.model.instructions.UnwrapArrayInstruction;

/** Adds the check for {@link ArrayStoreException} to the application, and to the methods that fill its arrays. */
final class ArrayStores implements ClassHolderTransformer {
    private static final ValueType OBJECT = ValueType.object("java.lang.Object");
    private static final Set<String> FILLING = Set.of("toArray", "keysToArray", "valuesToArray", "fill");
    private static final MethodReference CHECK =
            new MethodReference("weir.library.Language", "checkStore", OBJECT, OBJECT, ValueType.VOID);

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        boolean application = Catalog.isApplication(type.getName().replace('.', '/'));
        for (var method : type.getMethods()) {
            boolean fills = method.parameterCount() > 0 && method.parameterType(0).equals(ValueType.arrayOf(OBJECT))
                    && FILLING.contains(method.getName());
            if (method.getProgram() != null && (application || fills)) {
                check(method.getProgram());
            }
        }
    }

    private static void check(Program program) {
        var arrays = new HashMap<Variable, Variable>();
        var elementTypes = new HashMap<Variable, ValueType>();
        var types = new HashMap<Variable, ValueType>();
        for (var block : program.getBasicBlocks()) {
            for (var instruction : block) {
                if (instruction instanceof UnwrapArrayInstruction unwrap) {
                    arrays.put(unwrap.getReceiver(), unwrap.getArray());
                } else if (instruction instanceof ConstructArrayInstruction array) {
                    elementTypes.put(array.getReceiver(), array.getItemType());
                } else if (instruction instanceof StringConstantInstruction text) {
                    types.put(text.getReceiver(), ValueType.object("java.lang.String"));
                } else if (instruction instanceof GetFieldInstruction field) {
                    types.put(field.getReceiver(), field.getFieldType());
                }
            }
        }
        for (var block : program.getBasicBlocks()) {
            for (var instruction : block) {
                if (instruction instanceof PutElementInstruction store && store.getType() == ArrayElementType.OBJECT) {
                    var array = arrays.get(store.getArray());
                    var elementType = elementTypes.get(array);
                    // Most stores fill the array for variable arguments, or a table of constants.
                    if (elementType == null
                            || !elementType.equals(OBJECT) && !elementType.equals(types.get(store.getValue()))) {
                        insertCheck(store, array);
                    }
                }
            }
        }
    }

    private static void insertCheck(PutElementInstruction store, Variable array) {
        var call = new InvokeInstruction();
        call.setType(InvocationType.SPECIAL);
        call.setMethod(CHECK);
        call.setArguments(array, store.getValue());
        call.setLocation(store.getLocation());
        store.insertPrevious(call);
    }
}
