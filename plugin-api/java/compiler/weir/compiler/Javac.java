package weir.compiler;

import com.sun.source.tree.ClassTree;
import com.sun.source.tree.CompilationUnitTree;
import com.sun.source.tree.Tree;
import com.sun.source.util.JavacTask;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.io.StringWriter;
import java.net.URI;
import java.net.URISyntaxException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import javax.lang.model.element.Modifier;
import javax.tools.Diagnostic;
import javax.tools.DiagnosticCollector;
import javax.tools.FileObject;
import javax.tools.ForwardingJavaFileManager;
import javax.tools.JavaCompiler;
import javax.tools.JavaFileObject;
import javax.tools.SimpleJavaFileObject;
import javax.tools.StandardJavaFileManager;
import javax.tools.StandardLocation;
import javax.tools.ToolProvider;

/** Compiles one uploaded source file in memory. */
final class Javac {
    private static final String RELEASE = "25";
    /**
     * An upload does not name its release, and one that is valid in this one keeps its meaning. Later releases add
     * methods such as {@code List.getFirst}, which can clash with a class's own or hide those of an enclosing class.
     */
    private static final String COMPATIBLE_RELEASE = "17";
    private static final int MAX_LINE_CHARS = 200;

    private Javac() {
    }

    /** Returns the class files by their internal names. A refusal has the errors for the current release. */
    static Map<String, byte[]> compile(String text, List<File> classPath) throws IOException {
        try {
            return compile(text, classPath, COMPATIBLE_RELEASE);
        } catch (Refusal _) {
            return compile(text, classPath, RELEASE);
        }
    }

    private static Map<String, byte[]> compile(String text, List<File> classPath, String release) throws IOException {
        JavaCompiler javac = ToolProvider.getSystemJavaCompiler();
        if (javac == null) {
            throw new IOException("this Java installation has no compiler; weir needs a JDK");
        }
        DiagnosticCollector<JavaFileObject> diagnostics = new DiagnosticCollector<>();
        StandardJavaFileManager files = javac.getStandardFileManager(null, Locale.ROOT, StandardCharsets.UTF_8);
        try (Output output = new Output(files)) {
            files.setLocation(StandardLocation.CLASS_PATH, classPath);
            files.setLocation(StandardLocation.SOURCE_PATH, List.of());
            // Plug-ins that start by themselves are found on this path, even with -proc:none.
            files.setLocation(StandardLocation.ANNOTATION_PROCESSOR_PATH, List.of());
            Source source = new Source(text);
            var options = List.of("-proc:none", "-implicit:none", "--release", release, "-Xmaxerrs", "3", "-nowarn");
            JavacTask task =
                    (JavacTask) javac.getTask(new StringWriter(), output, diagnostics, options, null, List.of(source));
            task.parse().forEach(source::nameAfter);
            requireNoErrors(diagnostics, source);
            task.generate();
            requireNoErrors(diagnostics, source);
            return output.classes;
        }
    }

    private static void requireNoErrors(DiagnosticCollector<JavaFileObject> diagnostics, Source source) {
        String errors = diagnostics.getDiagnostics().stream()
                .filter(diagnostic -> diagnostic.getKind() == Diagnostic.Kind.ERROR)
                .map(diagnostic -> format(diagnostic, source))
                .collect(Collectors.joining("\n"));
        if (!errors.isEmpty()) {
            throw new Refusal(errors);
        }
    }

    private static String format(Diagnostic<?> diagnostic, Source source) {
        String message = "error: " + diagnostic.getMessage(Locale.ROOT);
        long number = diagnostic.getLineNumber();
        if (number < 1) {
            return message;
        }
        String line = source.text.lines().skip(number - 1).findFirst().orElse("").strip();
        return source.getName() + ":" + number + ": " + message
                + (line.isEmpty() || line.length() > MAX_LINE_CHARS ? "" : "\n    " + line);
    }

    private static URI uri(String name) {
        try {
            return new URI("memory", null, "/" + name, null);
        } catch (URISyntaxException error) {
            throw new IllegalArgumentException(error);
        }
    }

    /** The upload. It has no file name, so it is named after its public class once it is parsed. */
    private static final class Source extends SimpleJavaFileObject {
        private final String text;
        private String className = "Upload";

        Source(String text) {
            super(uri("Upload.java"), Kind.SOURCE);
            this.text = text;
        }

        void nameAfter(CompilationUnitTree unit) {
            boolean isFirst = true;
            for (Tree declaration : unit.getTypeDecls()) {
                if (declaration instanceof ClassTree type) {
                    boolean isPublic = type.getModifiers().getFlags().contains(Modifier.PUBLIC);
                    if (isFirst || isPublic) {
                        className = type.getSimpleName().toString();
                    }
                    if (isPublic) {
                        return;
                    }
                    isFirst = false;
                }
            }
        }

        @Override
        public URI toUri() {
            return uri(getName());
        }

        @Override
        public String getName() {
            return className + ".java";
        }

        @Override
        public boolean isNameCompatible(String simpleName, Kind kind) {
            return kind == Kind.SOURCE && simpleName.equals(className);
        }

        @Override
        public CharSequence getCharContent(boolean ignoreEncodingErrors) {
            return text;
        }
    }

    private static final class Output extends ForwardingJavaFileManager<StandardJavaFileManager> {
        private final Map<String, byte[]> classes = new TreeMap<>();

        Output(StandardJavaFileManager files) {
            super(files);
        }

        @Override
        public JavaFileObject getJavaFileForOutput(Location location, String name, JavaFileObject.Kind kind,
                FileObject sibling) {
            return new SimpleJavaFileObject(uri(name), kind) {
                @Override
                public OutputStream openOutputStream() {
                    return new ByteArrayOutputStream() {
                        @Override
                        public void close() {
                            classes.put(name.replace('.', '/'), toByteArray());
                        }
                    };
                }
            };
        }
    }
}
