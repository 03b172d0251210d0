package weir.compiler;

import java.io.ByteArrayInputStream;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.Collections;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import org.teavm.asm.tree.ClassNode;
import org.teavm.parsing.resource.Resource;
import org.teavm.parsing.resource.ResourceProvider;

/**
 * The files that TeaVM parses: generated classes, weir's and TeaVM's own, the author's, and libraries, in that order.
 *
 * <p>The last two are untrusted. No class loader sees them, so they cannot supply plug-ins, policies or metaprograms.
 * They also cannot add to TeaVM's packages or use its annotations, which would make it load a class by name, or import
 * and export functions.
 */
final class ClassPath implements ResourceProvider {
    private static final String CLASS = ".class";
    private static final Pattern RESERVED =
            Pattern.compile("(java|weir|org/teavm)/.*|META-INF/services/org\\.teavm\\..*");

    private final Map<String, byte[]> generated = new HashMap<>();
    private final Set<String> supplied = new HashSet<>();
    private final ResourceProvider trusted;
    private final OwnClasses own;
    private final ResourceProvider libraries;

    ClassPath(List<File> trusted, OwnClasses own, List<File> libraries) {
        this.trusted = ResourceProvider.ofClassPath(trusted);
        this.own = own;
        this.libraries = ResourceProvider.ofClassPath(libraries);
    }

    void define(String internalName, byte[] classFile) {
        generated.put(internalName + CLASS, classFile);
    }

    boolean isTrusted(String file) {
        return trusted.getResource(file) != null;
    }

    /** Returns the trusted files that have been read so far. */
    Set<String> supplied() {
        return supplied;
    }

    /** Returns the declarations of a class, or null if it is in the JDK or does not exist. */
    ClassNode declarations(String internalName) {
        Resource resource = getResource(internalName + CLASS);
        return resource == null ? null : OwnClasses.parse(internalName, read(resource));
    }

    @Override
    public Iterator<Resource> getResources(String file) {
        if (generated.containsKey(file)) {
            return only(generated.get(file));
        }
        Iterator<Resource> found = trusted.getResources(file);
        if (found.hasNext()) {
            supplied.add(file);
            return found;
        }
        if (RESERVED.matcher(file).matches() || file.contains("..")) {
            return found;
        }
        if (file.endsWith(CLASS)) {
            return untrustedClass(file.substring(0, file.length() - CLASS.length()));
        }
        // TeaVM compiles the providers of a ServiceLoader like any other class.
        return file.startsWith("META-INF/services/") ? libraries.getResources(file) : Collections.emptyIterator();
    }

    private Iterator<Resource> untrustedClass(String name) {
        byte[] bytes = own.file(name);
        if (bytes == null) {
            Resource resource = libraries.getResource(name + CLASS);
            if (resource == null) {
                return Collections.emptyIterator();
            }
            bytes = read(resource);
            OwnClasses.parse(name, bytes);
        }
        if (TeavmReferences.occurIn(bytes)) {
            throw new Refusal(OwnClasses.javaName(name) + " uses TeaVM's own API, which is not supported");
        }
        return only(bytes);
    }

    @Override
    public void close() {
        trusted.close();
        libraries.close();
    }

    private static byte[] read(Resource resource) {
        try (InputStream input = resource.open()) {
            return input.readAllBytes();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static Iterator<Resource> only(byte[] content) {
        return List.<Resource>of(new Bytes(content)).iterator();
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
