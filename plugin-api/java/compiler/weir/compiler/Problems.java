package weir.compiler;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.teavm.asm.Type;
import org.teavm.callgraph.CallGraphNode;
import org.teavm.callgraph.CallSite;
import org.teavm.diagnostics.DefaultProblemTextConsumer;
import org.teavm.diagnostics.Problem;
import org.teavm.model.AnnotationReader;
import org.teavm.model.CallLocation;
import org.teavm.model.MethodReader;
import org.teavm.model.MethodReference;
import org.teavm.model.TextLocation;
import org.teavm.model.ValueType;
import org.teavm.vm.TeaVM;

/** Explains what TeaVM cannot compile, with the author's class and line that needs it. */
final class Problems {
    private static final int MAX_SHOWN = 6;
    private static final String ADVICE = "weir supports only a part of the JDK and of RocketMQ's and Pulsar's classes: "
            + "see README.md and LIBRARY.md in its Java SDK";

    private final TeaVM vm;
    private final OwnClasses own;

    /** A problem. {@code caller} is the nearest method of the author, which calls {@code callee}; both can be null. */
    private record Finding(String text, MethodReference caller, int line, MethodReference callee) {
    }

    Problems(TeaVM vm, OwnClasses own) {
        this.vm = vm;
        this.own = own;
    }

    void requireNone() {
        refuse(vm.getProblemProvider().getSevereProblems().stream()
                .map(problem -> locate(text(problem), problem.getLocation())).toList());
    }

    /** Refuses a module that needs these functions, which TeaVM expects JavaScript to supply. */
    void requireNoImports(Set<String> names) {
        if (names.isEmpty()) {
            return;
        }
        List<Finding> findings = new ArrayList<>();
        for (MethodReference reference : vm.getMethods()) {
            MethodReader method = vm.getDependencyClassSource().getMethod(reference);
            AnnotationReader imported = method == null ? null : method.getAnnotations().get("org.teavm.interop.Import");
            if (imported != null && names.contains(imported.getValue("name").getString())) {
                findings.add(locate("method " + signature(reference) + " is not supported",
                        new CallLocation(reference)));
            }
        }
        refuse(findings);
        throw new Refusal("the code needs functions that are not supported: " + String.join(", ", names));
    }

    private void refuse(List<Finding> findings) {
        if (findings.isEmpty()) {
            return;
        }
        // A library can lack dozens of things, so each line of the author gets only its first problem.
        Set<String> places = new HashSet<>();
        List<String> lines = findings.stream()
                .sorted(Comparator.comparing((Finding finding) -> finding.caller() == null)
                        .thenComparing(finding -> finding.caller() == null ? "" : finding.caller().getClassName())
                        .thenComparing(Finding::line).thenComparing(finding -> finding.callee() != null)
                        .thenComparing(Finding::text))
                .filter(finding -> places.add(place(finding)))
                .map(finding -> place(finding) + finding.text()
                        + (finding.callee() == null ? "" : " (through " + signature(finding.callee()) + ")"))
                .toList();
        String more = lines.size() > MAX_SHOWN ? "and " + (lines.size() - MAX_SHOWN) + " more places\n" : "";
        String shown = String.join("\n", lines.subList(0, Math.min(lines.size(), MAX_SHOWN)));
        throw new Refusal(shown + "\n" + more + ADVICE);
    }

    private String place(Finding finding) {
        if (finding.caller() == null) {
            return "";
        }
        String className = finding.caller().getClassName();
        String line = finding.line() > 0 ? ":" + finding.line() : "";
        return own.sourceFile(className) + line + ": in " + className + ": ";
    }

    /** Searches the callers, breadth first, for the nearest method of the author. */
    private Finding locate(String text, CallLocation location) {
        MethodReference start = location == null ? null : location.getMethod();
        if (start == null) {
            return new Finding(text, null, 0, null);
        }
        if (own.contains(start.getClassName())) {
            TextLocation source = location.getSourceLocation();
            return new Finding(text, start, source == null ? 0 : source.getLine(), null);
        }
        CallGraphNode first = vm.getDependencyInfo().getCallGraph().getNode(start);
        Deque<CallGraphNode> queue = new ArrayDeque<>(first == null ? List.of() : List.of(first));
        Set<CallGraphNode> seen = new HashSet<>(queue);
        while (!queue.isEmpty()) {
            CallGraphNode callee = queue.remove();
            for (CallSite site : callee.getCallerCallSites()) {
                for (CallGraphNode caller : site.getCallers()) {
                    if (own.contains(caller.getMethod().getClassName())) {
                        int line = site.getLocations(caller).stream().filter(Objects::nonNull)
                                .mapToInt(TextLocation::getLine).filter(number -> number > 0).min().orElse(0);
                        return new Finding(text, caller.getMethod(), line, callee.getMethod());
                    }
                    if (seen.add(caller)) {
                        queue.add(caller);
                    }
                }
            }
        }
        return new Finding(text, null, 0, start);
    }

    private static String text(Problem problem) {
        DefaultProblemTextConsumer consumer = new DefaultProblemTextConsumer() {
            @Override
            public void appendMethod(MethodReference method) {
                append(signature(method));
            }
        };
        problem.render(consumer);
        String text = consumer.getText().replace(" was not found", " is not available");
        return Character.toLowerCase(text.charAt(0)) + text.substring(1);
    }

    private static String signature(MethodReference method) {
        if (method.getName().equals("<clinit>")) {
            return "the initializer of " + method.getClassName();
        }
        return method.getClassName() + (method.getName().equals("<init>") ? "" : "." + method.getName())
                + Stream.of(method.getParameterTypes()).map(Problems::simpleName)
                        .collect(Collectors.joining(", ", "(", ")"));
    }

    private static String simpleName(ValueType type) {
        String name = Type.getType(type.toString()).getClassName();
        return name.substring(name.lastIndexOf('.') + 1);
    }
}
