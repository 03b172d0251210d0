package weir.compiler.library;

import java.util.List;
import org.teavm.asm.Opcodes;
import org.teavm.asm.tree.AnnotationNode;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.MethodNode;

/** Changes the methods of one library class. The package {@code weir.library} describes how a patch is written. */
final class Patcher {
    private static final String ORIGINAL = "Original";

    private final String name;
    private final ClassNode type;

    /** {@code name} is the name in a component, which differs from that of {@code type} for TeaVM's classes. */
    Patcher(String name, ClassNode type) {
        this.name = name;
        this.type = type;
    }

    static boolean isStandIn(ClassNode patch) {
        return find(patch.invisibleAnnotations, "Lweir/library/StandIn;") != null;
    }

    ClassNode result() {
        return type;
    }

    /** Applies {@link Catalog#REMOVED}. */
    void remove() {
        type.methods.removeIf(method -> Catalog.REMOVED.contains(name + "." + finalName(method)));
    }

    void apply(ClassNode patch) {
        var implemented = type.interfaces.stream().map(Names.TO_LIBRARY::map).toList();
        patch.interfaces.stream().filter(each -> !implemented.contains(each)).forEach(type.interfaces::add);
        for (var field : patch.fields) {
            if (find(field.invisibleAnnotations, "Lweir/library/Added;") != null) {
                type.fields.add(field);
            }
        }
        for (var method : patch.methods) {
            if (isDeclaration(method) && method.name.endsWith(ORIGINAL)) {
                keepOriginal(method);
            }
        }
        patch.methods.stream().filter(method -> !isDeclaration(method)).forEach(this::put);
    }

    /** Applies {@link Catalog#BORROWED}. */
    void borrow(ClassNode jdk) {
        // In a class with this mark, TeaVM would drop a call that is made only to see whether it throws.
        if (type.visibleAnnotations != null) {
            type.visibleAnnotations.remove(find(type.visibleAnnotations, "Lorg/teavm/interop/NoSideEffects;"));
        }
        for (var method : jdk.methods) {
            if (Catalog.BORROWED.contains(name + "." + method.name)) {
                borrowWithHelpers(jdk, method);
            }
        }
    }

    private void borrowWithHelpers(ClassNode jdk, MethodNode method) {
        put(method);
        for (var instruction : method.instructions) {
            for (var used : Member.usedBy(instruction)) {
                if (used.owner().equals(name) && get(type, used.name(), used.descriptor()) == null) {
                    var helper = get(jdk, used.name(), used.descriptor());
                    if (helper != null) {
                        borrowWithHelpers(jdk, helper);
                    }
                }
            }
        }
    }

    private void keepOriginal(MethodNode declaration) {
        var originalName = declaration.name.substring(0, declaration.name.length() - ORIGINAL.length());
        var original = get(type, originalName, declaration.desc);
        if (original == null) {
            throw new IllegalStateException("this JDK is not supported: it lacks " + name + "." + originalName);
        }
        original.name = declaration.name;
    }

    private void put(MethodNode method) {
        type.methods.removeIf(other -> matches(other, method.name, method.desc));
        type.methods.add(method);
    }

    private static boolean isDeclaration(MethodNode method) {
        return method.name.equals("<init>") ? (method.access & Opcodes.ACC_PUBLIC) == 0
                : (method.access & (Opcodes.ACC_NATIVE | Opcodes.ACC_ABSTRACT)) != 0;
    }

    private static MethodNode get(ClassNode type, String name, String descriptor) {
        return type.methods.stream().filter(method -> matches(method, name, descriptor)).findFirst().orElse(null);
    }

    private static boolean matches(MethodNode method, String name, String descriptor) {
        return finalName(method).equals(name) && Names.TO_LIBRARY.mapMethodDesc(method.desc).equals(descriptor);
    }

    /** TeaVM renames the methods that javac would not let it declare. */
    private static String finalName(MethodNode method) {
        var rename = find(method.visibleAnnotations, "Lorg/teavm/interop/Rename;");
        return rename == null ? method.name : (String) rename.values.get(1);
    }

    private static AnnotationNode find(List<AnnotationNode> annotations, String descriptor) {
        return annotations == null ? null
                : annotations.stream().filter(each -> each.desc.equals(descriptor)).findFirst().orElse(null);
    }
}
