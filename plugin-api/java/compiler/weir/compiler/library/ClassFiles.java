package weir.compiler.library;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.Map;
import org.teavm.asm.ClassReader;
import org.teavm.asm.commons.ClassRemapper;
import org.teavm.asm.commons.Remapper;
import org.teavm.asm.tree.ClassNode;
import org.teavm.parsing.resource.ResourceProvider;

/** Finds and reads the class files from which the library is put together. It loads no class. */
final class ClassFiles {
    /** Where the body of a library class comes from, before it is patched. */
    enum Origin { JDK, TEAVM, STAND_IN, NONE }

    private final ResourceProvider classPath;
    private final Map<String, Origin> origins = new HashMap<>();

    ClassFiles(ResourceProvider classPath) {
        this.classPath = classPath;
    }

    Origin origin(String name) {
        return origins.computeIfAbsent(name, this::findOrigin);
    }

    /** Returns null if the class path lacks the class. */
    ClassNode fromClassPath(String name) {
        var resource = classPath.getResource(name + ".class");
        return resource == null ? null : read(resource.open(), ClassReader.SKIP_FRAMES);
    }

    /** Returns the patch for a class, already renamed to that class, or null. */
    ClassNode patch(String name) {
        var patch = fromClassPath(Names.patch(name));
        return patch == null ? null : rename(patch, Names.TO_LIBRARY);
    }

    static ClassNode fromJdk(String name) {
        return read(openInJdk(name), ClassReader.SKIP_FRAMES | ClassReader.SKIP_DEBUG);
    }

    static ClassNode rename(ClassNode type, Remapper names) {
        var renamed = new ClassNode();
        type.accept(new ClassRemapper(renamed, names));
        return renamed;
    }

    private Origin findOrigin(String name) {
        if (Catalog.ABSENT.matcher(name).matches()) {
            return Origin.NONE;
        }
        var patch = fromClassPath(Names.patch(name));
        if (patch != null && Patcher.isStandIn(patch)) {
            return Origin.STAND_IN;
        }
        if (Catalog.FROM_JDK.matcher(name).matches() && isInJdk(name)) {
            return Origin.JDK;
        }
        return classPath.getResource(Names.teaVm(name) + ".class") == null ? Origin.NONE : Origin.TEAVM;
    }

    private static boolean isInJdk(String name) {
        try (var input = openInJdk(name)) {
            return input != null;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static InputStream openInJdk(String name) {
        try {
            return Object.class.getModule().getResourceAsStream(name + ".class");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static ClassNode read(InputStream source, int options) {
        try (source) {
            var type = new ClassNode();
            new ClassReader(source).accept(type, options);
            return type;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
