package weir.compiler.library;

import java.io.ByteArrayInputStream;
import java.io.InputStream;
import java.util.Date;
import java.util.HashMap;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import org.teavm.asm.ClassWriter;
import org.teavm.asm.Opcodes;
import org.teavm.asm.commons.SimpleRemapper;
import org.teavm.asm.tree.ClassNode;
import org.teavm.parsing.resource.Resource;
import org.teavm.parsing.resource.ResourceProvider;
import weir.compiler.library.ClassFiles.Origin;

/**
 * The class path as TeaVM sees it.
 *
 * <p>For a library class, TeaVM first asks for its own version and then for the real name. Hiding the former therefore
 * selects the JDK's class.
 */
final class LibraryResources implements ResourceProvider {
    private static final String EXTENSION = ".class";

    private final ResourceProvider classPath;
    private final ClassFiles files;
    private final Pruner pruner;
    private final Map<String, List<Resource>> built = new HashMap<>();

    LibraryResources(ResourceProvider classPath) {
        this.classPath = classPath;
        files = new ClassFiles(classPath);
        pruner = new Pruner(files);
    }

    @Override
    public Iterator<Resource> getResources(String path) {
        if (!path.endsWith(EXTENSION)) {
            return classPath.getResources(path);
        }
        return built.computeIfAbsent(path.substring(0, path.length() - EXTENSION.length()), this::build).iterator();
    }

    @Override
    public void close() {
        classPath.close();
    }

    private List<Resource> build(String name) {
        var type = assemble(name);
        if (type == null) {
            return List.of();
        }
        // TeaVM's runtime implements the checks, and must stay free of them.
        if (!name.startsWith("org/teavm/") || Names.isTeaVm(name)) {
            LanguageRules.apply(type);
        }
        var writer = new ClassWriter(0);
        type.accept(writer);
        return List.of(new Bytes(writer.toByteArray()));
    }

    private ClassNode assemble(String name) {
        if (name.startsWith("org/threeten/bp/")) {
            // TeaVM's version of java.time.
            return null;
        }
        if (Names.isTeaVm(name)) {
            var original = Names.original(name);
            return files.origin(original) == Origin.TEAVM ? patched(original, files.fromClassPath(name)) : null;
        }
        if (Catalog.isPlatform(name)) {
            return switch (files.origin(name)) {
                case JDK -> patched(name, pruner.prune(ClassFiles.fromJdk(name)));
                case STAND_IN -> patched(name, null);
                case TEAVM, NONE -> null;
            };
        }
        var type = files.fromClassPath(name);
        if (type != null && name.startsWith("org/teavm/")) {
            return patched(name, type);
        }
        if (type != null && name.startsWith("weir/library/")) {
            return JdkData.embed(ClassFiles.rename(type, Names.TO_LIBRARY));
        }
        return type;
    }

    /** Patches {@code base}, which is null for a stand-in. */
    private ClassNode patched(String name, ClassNode base) {
        var patch = files.patch(name);
        var patcher = new Patcher(name, base == null ? patch : base);
        patcher.remove();
        if (base != null && patch != null) {
            patcher.apply(patch);
        }
        if (Catalog.BORROWED.stream().anyMatch(method -> method.startsWith(name + "."))) {
            patcher.borrow(pruner.prune(ClassFiles.fromJdk(name)));
        }
        return ClassFiles.rename(patcher.result(), new SimpleRemapper(Opcodes.ASM9, Catalog.ALIASES));
    }

    private record Bytes(byte[] content) implements Resource {
        @Override
        public InputStream open() {
            return new ByteArrayInputStream(content);
        }

        @Override
        public Date getModificationDate() {
            return null;
        }
    }
}
