package weir.compiler;

import java.io.File;
import java.io.IOException;
import java.net.URISyntaxException;
import java.util.List;
import java.util.jar.Attributes;
import java.util.jar.JarFile;
import java.util.stream.Stream;

/**
 * The jars that Setup.java recorded in the compiler's manifest.
 *
 * @param trusted guest.jar, and then TeaVM
 * @param uploadLibraries the libraries that an upload can use, as it could in RocketMQ's filter server
 */
record Installation(List<File> trusted, List<File> uploadLibraries) {
    static Installation find() throws IOException {
        try {
            File compiler = new File(Installation.class.getProtectionDomain().getCodeSource().getLocation().toURI());
            try (JarFile jar = new JarFile(compiler)) {
                Attributes manifest = jar.getManifest().getMainAttributes();
                return new Installation(siblings(compiler, manifest.getValue("Class-Path")),
                        siblings(compiler, manifest.getValue("Upload-Libraries")));
            }
        } catch (URISyntaxException error) {
            throw new IOException(error);
        }
    }

    /** Returns the jar with the SDK, the stand-ins and the runtime. */
    File guest() {
        return trusted.get(0);
    }

    /** Returns the class path for javac. It lacks TeaVM, so an upload cannot use TeaVM's annotations. */
    List<File> uploadClassPath() {
        return Stream.concat(Stream.of(guest()), uploadLibraries.stream()).toList();
    }

    private static List<File> siblings(File compiler, String paths) {
        return Stream.of(paths.split(" ")).map(path -> new File(compiler.getParentFile(), path)).toList();
    }
}
