import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.jar.Attributes;
import java.util.jar.JarEntry;
import java.util.jar.JarOutputStream;
import java.util.jar.Manifest;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.tools.JavaCompiler;
import javax.tools.ToolProvider;

/**
 * Builds weir's Java compiler. Run {@code java Setup.java LIB OUT} in this directory.
 *
 * <p>LIB has the jars of jars.txt. OUT receives compiler.jar, guest.jar with the code that goes into components, and
 * the class data archive compiler.jsa.
 */
public final class Setup {
    /** The jars after this line of jars.txt and before the next comment are only compiled, and never loaded. */
    private static final String UPLOAD_SECTION = "# Libraries for uploads";

    /** The archive is valid only for a JVM with the same garbage collector. */
    private static final List<String> JVM_OPTIONS = List.of("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xss8m");

    private final Path out;
    private final List<Path> compilerJars = new ArrayList<>();
    private final List<Path> uploadJars = new ArrayList<>();

    private Setup(Path lib, Path out) throws IOException {
        this.out = out;
        List<Path> section = compilerJars;
        for (String line : Files.readAllLines(Path.of("jars.txt"))) {
            if (line.startsWith("#")) {
                section = line.startsWith(UPLOAD_SECTION) ? uploadJars : compilerJars;
            } else if (!line.isBlank()) {
                section.add(lib.resolve(line.substring(line.lastIndexOf('/') + 1).strip()));
            }
        }
    }

    /** Exits with status 1 and a message if the compiler cannot be built. */
    public static void main(String[] args) throws InterruptedException {
        try {
            if (args.length != 2) {
                throw new IOException("usage: java Setup.java LIB OUT");
            }
            Path out = Files.createDirectories(Path.of(args[1])).toRealPath();
            new Setup(Path.of(args[0]).toRealPath(), out).build();
        } catch (IOException error) {
            System.err.println(error);
            System.exit(1);
        }
    }

    private void build() throws IOException, InterruptedException {
        Path scratch = Files.createTempDirectory(out, "setup");
        try {
            Path guest = out.resolve("guest.jar");
            compile(List.of("sdk", "compat", "runtime"), compilerJars, scratch.resolve("guest"));
            pack(scratch.resolve("guest"), manifest(), guest);

            List<Path> classPath = Stream.concat(Stream.of(guest), compilerJars.stream()).toList();
            compile(List.of("compiler"), classPath, scratch.resolve("compiler"));
            Manifest manifest = manifest();
            manifest.getMainAttributes().putValue("Main-Class", "weir.compiler.Main");
            manifest.getMainAttributes().putValue("Class-Path", "guest.jar " + relative(compilerJars));
            manifest.getMainAttributes().putValue("Upload-Libraries", relative(uploadJars));
            pack(scratch.resolve("compiler"), manifest, scratch.resolve("compiler.jar"));
            // weir takes the jar to mean that the compiler is complete.
            Files.move(scratch.resolve("compiler.jar"), out.resolve("compiler.jar"), StandardCopyOption.ATOMIC_MOVE);

            buildSample(scratch);
        } finally {
            try (Stream<Path> paths = Files.walk(scratch)) {
                for (Path path : paths.sorted(Comparator.reverseOrder()).toList()) {
                    Files.delete(path);
                }
            }
        }
    }

    /** Compiles the sources below some directories, and copies their other files. */
    private static void compile(List<String> roots, List<Path> classPath, Path classes) throws IOException {
        String path = classPath.stream().map(Path::toString).collect(Collectors.joining(File.pathSeparator));
        List<String> arguments = new ArrayList<>(List.of("--release", "25", "-proc:none", "-nowarn",
                "-cp", path, "-d", Files.createDirectories(classes).toString()));
        for (String root : roots) {
            for (Path file : files(Path.of(root))) {
                if (file.toString().endsWith(".java")) {
                    arguments.add(file.toString());
                } else {
                    Path copy = classes.resolve(Path.of(root).relativize(file));
                    Files.createDirectories(copy.getParent());
                    Files.copy(file, copy);
                }
            }
        }
        JavaCompiler javac = ToolProvider.getSystemJavaCompiler();
        if (javac.run(null, null, null, arguments.toArray(String[]::new)) != 0) {
            throw new IOException("javac failed on " + String.join(", ", roots));
        }
    }

    private static void pack(Path classes, Manifest manifest, Path jar) throws IOException {
        try (JarOutputStream output = new JarOutputStream(Files.newOutputStream(jar), manifest)) {
            for (Path file : files(classes)) {
                output.putNextEntry(new JarEntry(classes.relativize(file).toString().replace(File.separatorChar, '/')));
                Files.copy(file, output);
            }
        }
    }

    /** Tests the compiler, and saves the classes that the JVM loads, which speeds up each later build. */
    private void buildSample(Path scratch) throws IOException, InterruptedException {
        Files.writeString(scratch.resolve("Sample.java"), """
                import org.apache.rocketmq.common.filter.FilterContext;
                import org.apache.rocketmq.common.filter.MessageFilter;
                import org.apache.rocketmq.common.message.MessageExt;

                public class Sample implements MessageFilter {
                    @Override
                    public boolean match(MessageExt message, FilterContext context) {
                        java.util.function.IntPredicate isUrgent = priority -> priority > 5;
                        try {
                            return isUrgent.test(Integer.parseInt(message.getProperty("priority")));
                        } catch (NumberFormatException error) {
                            System.out.println("no priority: " + error);
                            return false;
                        }
                    }
                }
                """);
        Path archive = out.resolve("compiler.jsa");
        Files.deleteIfExists(archive);
        // A JVM that lacks the JDK's own archive cannot write one.
        if (run(scratch, "-XX:ArchiveClassesAtExit=" + archive) != null) {
            Files.deleteIfExists(archive);
            String failure = run(scratch, "-Xshare:auto");
            if (failure != null) {
                throw new IOException("the compiler fails on a sample filter:\n" + failure);
            }
        }
    }

    /** Compiles the sample. Returns the compiler's output if it fails, and otherwise null. */
    private String run(Path scratch, String option) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>();
        command.add(Path.of(System.getProperty("java.home"), "bin", "java").toString());
        command.addAll(JVM_OPTIONS);
        command.addAll(List.of(option, "-jar", out.resolve("compiler.jar").toString()));
        command.addAll(List.of("upload", "Sample", "Sample.java", "sample.wasm"));
        Process process = new ProcessBuilder(command).directory(scratch.toFile()).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        return process.waitFor() == 0 ? null : output;
    }

    private static Manifest manifest() {
        Manifest manifest = new Manifest();
        manifest.getMainAttributes().put(Attributes.Name.MANIFEST_VERSION, "1.0");
        return manifest;
    }

    private static String relative(List<Path> jars) {
        return jars.stream().map(jar -> "../lib/" + jar.getFileName()).collect(Collectors.joining(" "));
    }

    private static List<Path> files(Path root) throws IOException {
        try (Stream<Path> paths = Files.walk(root)) {
            return paths.filter(Files::isRegularFile).sorted().toList();
        }
    }
}
