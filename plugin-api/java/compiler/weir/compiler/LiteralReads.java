package weir.compiler;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import org.teavm.model.BasicBlock;
import org.teavm.model.ClassHolder;
import org.teavm.model.ClassHolderTransformer;
import org.teavm.model.ClassHolderTransformerContext;
import org.teavm.model.Instruction;
import org.teavm.model.MethodDescriptor;
import org.teavm.model.MethodHolder;
import org.teavm.model.MethodReference;
import org.teavm.model.Variable;
import org.teavm.model.instructions.BranchingInstruction;
import org.teavm.model.instructions.IntegerConstantInstruction;
import org.teavm.model.instructions.InvocationType;
import org.teavm.model.instructions.InvokeInstruction;
import weir.Field;

/**
 * Reads each property whose name is a constant from a column of its own.
 *
 * <p>This is only an optimization. A call that is left alone reads the whole map, and so declares it.
 */
final class LiteralReads implements ClassHolderTransformer {
    private static final String ROCKETMQ = "org.apache.rocketmq.common.message.";
    private static final String PULSAR = "org.apache.pulsar.broker.service.";

    /** The methods that take a property's name. */
    private static final Map<String, Field> LOOKUPS = Map.of(
            "weir.Message.property", Field.PROPERTIES,
            "weir.Message.number", Field.PROPERTIES,
            "weir.Message.subscriptionProperty", Field.SUBSCRIPTION_PROPERTIES,
            "weir.Message.consumerProperty", Field.CONSUMER_PROPERTIES,
            ROCKETMQ + "Message.getProperty", Field.PROPERTIES,
            ROCKETMQ + "Message.getUserProperty", Field.PROPERTIES,
            ROCKETMQ + "MessageExt.getProperty", Field.PROPERTIES,
            ROCKETMQ + "MessageExt.getUserProperty", Field.PROPERTIES);

    /** The methods that return a map, which is never null. */
    private static final Map<String, Field> MAPS = Map.of(
            "weir.Message.properties", Field.PROPERTIES,
            ROCKETMQ + "Message.getProperties", Field.PROPERTIES,
            ROCKETMQ + "MessageExt.getProperties", Field.PROPERTIES,
            PULSAR + "Subscription.getSubscriptionProperties", Field.SUBSCRIPTION_PROPERTIES,
            PULSAR + "persistent.PersistentSubscription.getSubscriptionProperties", Field.SUBSCRIPTION_PROPERTIES,
            PULSAR + "Consumer.getMetadata", Field.CONSUMER_PROPERTIES);

    private static final MethodReference OWNER = literals("owner", Object.class, Object.class);
    private static final MethodReference TEXT = literals("text", Object.class, int.class, String.class);
    private static final MethodReference NUMBER = literals("number", Object.class, int.class, OptionalLong.class);
    private static final Map<String, MethodReference> MAP_READS = Map.of(
            "get", TEXT,
            "containsKey", literals("has", Object.class, int.class, boolean.class),
            "getOrDefault", literals("textOrDefault", Object.class, int.class, Object.class, Object.class));

    private final Columns columns;

    LiteralReads(Columns columns) {
        this.columns = columns;
    }

    @Override
    public void transformClass(ClassHolder type, ClassHolderTransformerContext context) {
        if (type.getName().startsWith("java.") || type.getName().startsWith("org.teavm.")) {
            return;
        }
        for (MethodHolder method : type.getMethods()) {
            List<InvokeInstruction> calls = method.getProgram() == null ? List.of() : accessorCalls(method);
            DataFlow flow = calls.isEmpty() ? null : new DataFlow(method.getProgram());
            for (InvokeInstruction call : calls) {
                if (LOOKUPS.containsKey(name(call))) {
                    replaceLookup(method.getReference(), call, flow);
                } else {
                    replaceMap(method.getReference(), call, flow);
                }
            }
        }
    }

    private static List<InvokeInstruction> accessorCalls(MethodHolder method) {
        List<InvokeInstruction> calls = new ArrayList<>();
        for (BasicBlock block : method.getProgram().getBasicBlocks()) {
            for (Instruction instruction : block) {
                if (instruction instanceof InvokeInstruction call && call.getInstance() != null
                        && (LOOKUPS.containsKey(name(call)) && call.getArguments().size() == 1
                        || MAPS.containsKey(name(call)) && call.getArguments().isEmpty())) {
                    calls.add(call);
                }
            }
        }
        return calls;
    }

    private void replaceLookup(MethodReference reader, InvokeInstruction call, DataFlow flow) {
        String property = constantName(call, flow);
        if (property != null && columns.hasRoomFor(1)) {
            boolean isNumber = call.getMethod().getName().equals("number");
            int column = columns.property(reader, LOOKUPS.get(name(call)), property, isNumber);
            redirect(call, isNumber ? NUMBER : TEXT, column);
        }
    }

    /** Replaces a map if the method only looks up constant names in it, or compares it with null. */
    private void replaceMap(MethodReference reader, InvokeInstruction call, DataFlow flow) {
        Variable map = call.getReceiver();
        if (map == null || flow.isMerged(map)) {
            return;
        }
        List<InvokeInstruction> lookups = new ArrayList<>();
        for (Instruction use : flow.uses(map)) {
            if (use instanceof InvokeInstruction lookup && isConstantLookup(lookup, map, flow)) {
                lookups.add(lookup);
            } else if (!(use instanceof BranchingInstruction)) {
                return;
            }
        }
        if (!columns.hasRoomFor(lookups.size())) {
            return;
        }
        for (InvokeInstruction lookup : lookups) {
            int column = columns.property(reader, MAPS.get(name(call)), constantName(lookup, flow), false);
            redirect(lookup, MAP_READS.get(lookup.getMethod().getName()), column);
        }
        makeStatic(call, OWNER, List.of(call.getInstance()));
    }

    private static boolean isConstantLookup(InvokeInstruction call, Variable map, DataFlow flow) {
        return call.getMethod().getClassName().equals("java.util.Map") && call.getInstance() != null
                && MAP_READS.containsKey(call.getMethod().getName()) && constantName(call, flow) != null
                && call.getArguments().stream().noneMatch(argument -> flow.origin(argument) == map);
    }

    /** Returns the first argument if it is a constant that can be declared, and otherwise null. */
    private static String constantName(InvokeInstruction call, DataFlow flow) {
        String name = flow.stringConstant(call.getArguments().get(0));
        return name == null || name.isEmpty() || !StandardCharsets.UTF_8.newEncoder().canEncode(name) ? null : name;
    }

    /** Turns {@code owner.method(name, rest)} into {@code Literals.target(owner, column, rest)}. */
    private static void redirect(InvokeInstruction call, MethodReference target, int column) {
        IntegerConstantInstruction constant = new IntegerConstantInstruction();
        constant.setConstant(column);
        constant.setReceiver(call.getProgram().createVariable());
        constant.setLocation(call.getLocation());
        call.insertPrevious(constant);
        List<Variable> arguments = new ArrayList<>(List.of(call.getInstance(), constant.getReceiver()));
        arguments.addAll(call.getArguments().subList(1, call.getArguments().size()));
        makeStatic(call, target, arguments);
    }

    static void makeStatic(InvokeInstruction call, MethodReference target, List<Variable> arguments) {
        call.setType(InvocationType.SPECIAL);
        call.setInstance(null);
        call.setMethod(target);
        call.setArguments(arguments.toArray(Variable[]::new));
    }

    private static String name(InvokeInstruction call) {
        String type = call.getMethod().getClassName().replace("com.alibaba.rocketmq.", "org.apache.rocketmq.");
        return type + "." + call.getMethod().getName();
    }

    private static MethodReference literals(String name, Class<?>... signature) {
        return new MethodReference("weir.runtime.Literals", new MethodDescriptor(name, signature));
    }
}
