package weir.compiler;

import java.io.File;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;

/** Ends a build, and removes its private directory, when the server that waits for it has gone. */
final class Supervision {
    private Supervision() {
    }

    /** Watches standard input, which the server keeps open. */
    static void start() {
        Thread watcher = new Thread(Supervision::watch);
        watcher.setDaemon(true);
        // A JVM that exits waits a third of a second for a thread that is blocked in a read.
        Runtime.getRuntime().addShutdownHook(new Thread(watcher::interrupt));
        watcher.start();
    }

    private static void watch() {
        try (FileChannel input = new FileInputStream(FileDescriptor.in).getChannel()) {
            if (input.read(ByteBuffer.allocate(1)) < 0) {
                File directory = new File(System.getProperty("java.io.tmpdir"));
                for (File file : directory.listFiles()) {
                    file.delete();
                }
                directory.delete();
                Runtime.getRuntime().halt(1);
            }
        } catch (IOException interrupted) {
            // The build has ended.
        }
    }
}
