package weir.compiler;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import java.util.zip.ZipFile;
import org.teavm.asm.ClassReader;
import org.teavm.asm.Opcodes;
import org.teavm.asm.tree.ClassNode;
import org.teavm.asm.tree.MethodNode;

/** The author's class files, as opposed to those of libraries. They are parsed, and never loaded. */
final class OwnClasses {
    /** TeaVM knows its annotations and its class library by name, so nobody else may declare classes there. */
    private static final Pattern RESERVED = Pattern.compile("(java|javax|weir|org/teavm|org/threeten)/.*");

    private final Map<String, byte[]> files;
    private final Map<String, ClassNode> nodes = new TreeMap<>();

    private OwnClasses(Map<String, byte[]> files) {
        this.files = files;
        files.forEach((name, bytes) -> {
            if (RESERVED.matcher(name).matches()) {
                throw new Refusal(javaName(name) + " is in a reserved package; move it to another one");
            }
            nodes.put(name, parse(name, bytes));
        });
    }

    static OwnClasses ofUpload(Map<String, byte[]> files) {
        OwnClasses own = new OwnClasses(files);
        for (ClassNode type : own.all()) {
            for (MethodNode method : type.methods) {
                if ((method.access & Opcodes.ACC_NATIVE) != 0) {
                    throw new Refusal(javaName(type.name) + "." + method.name + " is native, which is not supported");
                }
            }
        }
        return own;
    }

    /** Reads a project's classes, without the copy of the SDK that Maven has compiled with them. */
    static OwnClasses ofProject(Path directory, File guestJar) throws IOException {
        if (!Files.isDirectory(directory)) {
            throw new Refusal("the project has no compiled classes; its sources belong in src/main/java");
        }
        Map<String, byte[]> files = new TreeMap<>();
        try (Stream<Path> paths = Files.walk(directory); ZipFile guest = new ZipFile(guestJar)) {
            for (Path path : paths.filter(Files::isRegularFile).toList()) {
                String file = directory.relativize(path).toString().replace(File.separatorChar, '/');
                // Another version of javac can number the SDK's inner classes differently.
                boolean isSdk = file.startsWith("weir/") && guest.getEntry(file.replaceAll("\\$.*", ".class")) != null;
                // A hyphen marks module-info, package-info and META-INF.
                if (file.endsWith(".class") && !file.contains("-") && !isSdk) {
                    files.put(file.substring(0, file.length() - ".class".length()), Files.readAllBytes(path));
                }
            }
        }
        return new OwnClasses(files);
    }

    /** Parses the declarations of a class file. */
    static ClassNode parse(String name, byte[] bytes) {
        ClassNode node = new ClassNode();
        try {
            new ClassReader(bytes).accept(node, ClassReader.SKIP_CODE);
        } catch (IllegalArgumentException | IndexOutOfBoundsException _) {
            throw new Refusal("cannot read the class " + javaName(name) + "; compile it for Java 25");
        }
        if (!node.name.equals(name)) {
            throw new Refusal("the class file for " + javaName(name) + " contains " + javaName(node.name));
        }
        return node;
    }

    static String javaName(String internalName) {
        return internalName.replace('/', '.');
    }

    /** Refuses a class that a stand-in would hide. */
    void requireUnique(ClassPath path) {
        for (String name : files.keySet()) {
            if (path.isTrusted(name + ".class")) {
                throw new Refusal(javaName(name) + " is supplied by weir, and cannot be replaced");
            }
        }
    }

    Collection<ClassNode> all() {
        return nodes.values();
    }

    /** Returns the class file with an internal name, or null. */
    byte[] file(String name) {
        return files.get(name);
    }

    boolean contains(String javaName) {
        return nodes.containsKey(javaName.replace('.', '/'));
    }

    /** Returns the name of a class's source file, without a directory. */
    String sourceFile(String javaName) {
        String file = nodes.get(javaName.replace('.', '/')).sourceFile;
        return file == null ? javaName : file;
    }

    List<String> sourceFiles() {
        return nodes.keySet().stream().map(name -> sourceFile(javaName(name))).distinct().toList();
    }
}
