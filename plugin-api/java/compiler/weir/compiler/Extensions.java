package weir.compiler;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.teavm.asm.Opcodes;
import org.teavm.asm.tree.ClassNode;

/** Chooses the extension among the author's classes. */
final class Extensions {
    private final ClassPath path;
    private final OwnClasses own;

    Extensions(ClassPath path, OwnClasses own) {
        this.path = path;
        this.own = own;
    }

    /** As in RocketMQ, the filter is the class in the source, and {@code name} is only what weir calls it. */
    Binding ofUpload(String name) {
        List<ClassNode> found = candidates("filter");
        found = prefer(found, type -> !isNested(type));
        found = prefer(found, type -> (type.access & Opcodes.ACC_PUBLIC) != 0);
        found = prefer(found, type -> OwnClasses.javaName(type.name).equals(name));
        if (found.size() > 1) {
            throw new Refusal("the source has several filters: " + names(found) + "; make one of them public");
        }
        return new Binding(path, found.get(0), api(found.get(0), "filter"), name);
    }

    /** {@code chosen} is the Java name of a class, or null if there must be only one. */
    Binding ofProject(String kind, String chosen) {
        List<ClassNode> all = candidates(kind);
        List<ClassNode> found = all.stream().filter(type -> chosen == null || isCalled(type, chosen)).toList();
        if (found.isEmpty()) {
            throw new Refusal("the project has no " + kind + " " + chosen + ", only " + names(all));
        }
        if (found.size() > 1) {
            throw new Refusal("the project has several " + kind + "s: " + names(found)
                    + "; choose one with class = \"NAME\" in weir.toml");
        }
        return new Binding(path, found.get(0), api(found.get(0), kind), null);
    }

    private List<ClassNode> candidates(String kind) {
        List<ClassNode> found = own.all().stream()
                .filter(type -> (type.access & (Opcodes.ACC_ABSTRACT | Opcodes.ACC_ENUM)) == 0)
                .filter(type -> type.outerClass == null && !apis(type, kind).isEmpty())
                .toList();
        if (found.isEmpty()) {
            throw new Refusal("no class implements " + Stream.of(Api.values()).filter(api -> api.kind().equals(kind))
                    .map(api -> OwnClasses.javaName(api.type())).collect(Collectors.joining(" or ")));
        }
        return found;
    }

    private Api api(ClassNode type, String kind) {
        List<Api> apis = apis(type, kind);
        if (apis.size() > 1) {
            throw new Refusal(OwnClasses.javaName(type.name) + " implements more than one interface for filters");
        }
        return apis.get(0);
    }

    private List<Api> apis(ClassNode type, String kind) {
        Set<String> supertypes = new HashSet<>();
        addSupertypes(type, supertypes);
        return Stream.of(Api.values()).filter(api -> api.kind().equals(kind) && supertypes.contains(api.type()))
                .toList();
    }

    private void addSupertypes(ClassNode type, Set<String> supertypes) {
        List<String> parents = new ArrayList<>(type.interfaces);
        parents.add(type.superName);
        for (String name : parents) {
            ClassNode parent = name != null && supertypes.add(name) ? path.declarations(name) : null;
            if (parent != null) {
                addSupertypes(parent, supertypes);
            }
        }
    }

    private static boolean isNested(ClassNode type) {
        return type.innerClasses.stream().anyMatch(inner -> inner.name.equals(type.name));
    }

    private static boolean isCalled(ClassNode type, String name) {
        return OwnClasses.javaName(type.name).replace('$', '.').equals(name.replace('$', '.'));
    }

    private static List<ClassNode> prefer(List<ClassNode> types, Predicate<ClassNode> condition) {
        List<ClassNode> preferred = types.stream().filter(condition).toList();
        return preferred.isEmpty() ? types : preferred;
    }

    private static String names(List<ClassNode> types) {
        return types.stream().map(type -> OwnClasses.javaName(type.name)).collect(Collectors.joining(", "));
    }
}
