package weir.compiler;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.teavm.model.BasicBlock;
import org.teavm.model.Instruction;
import org.teavm.model.Phi;
import org.teavm.model.Program;
import org.teavm.model.Variable;
import org.teavm.model.instructions.AssignInstruction;
import org.teavm.model.instructions.StringConstantInstruction;
import org.teavm.model.util.UsageExtractor;

/** Where the values of one method come from and go to, regardless of copies between variables. */
final class DataFlow {
    private final Map<Variable, Variable> copies = new HashMap<>();
    private final Map<Variable, String> strings = new HashMap<>();
    private final Map<Variable, List<Instruction>> uses = new HashMap<>();
    private final Set<Variable> merged = new HashSet<>();

    DataFlow(Program program) {
        List<Instruction> others = new ArrayList<>();
        for (BasicBlock block : program.getBasicBlocks()) {
            for (Instruction instruction : block) {
                if (instruction instanceof AssignInstruction copy) {
                    copies.put(copy.getReceiver(), copy.getAssignee());
                } else if (instruction instanceof StringConstantInstruction constant) {
                    strings.put(constant.getReceiver(), constant.getConstant());
                } else {
                    others.add(instruction);
                }
            }
        }
        for (Instruction instruction : others) {
            UsageExtractor extractor = new UsageExtractor();
            instruction.acceptVisitor(extractor);
            for (Variable used : extractor.getUsedVariables()) {
                uses.computeIfAbsent(origin(used), absent -> new ArrayList<>()).add(instruction);
            }
        }
        for (BasicBlock block : program.getBasicBlocks()) {
            for (Phi phi : block.getPhis()) {
                phi.getIncomings().forEach(incoming -> merged.add(origin(incoming.getValue())));
            }
        }
    }

    /** Returns the variable that first held a variable's value. */
    Variable origin(Variable variable) {
        Variable origin = variable;
        while (copies.containsKey(origin)) {
            origin = copies.get(origin);
        }
        return origin;
    }

    /** Returns a variable's value if it is a constant string, and otherwise null. */
    String stringConstant(Variable variable) {
        return strings.get(origin(variable));
    }

    /** Returns the instructions that read an origin's value. They are all its uses unless it is merged. */
    List<Instruction> uses(Variable origin) {
        return uses.getOrDefault(origin, List.of());
    }

    /** Returns whether an origin's value reaches a variable that can also hold other values. */
    boolean isMerged(Variable origin) {
        return merged.contains(origin);
    }
}
