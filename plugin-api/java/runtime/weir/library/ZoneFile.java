package weir.library;

import java.io.ByteArrayInputStream;

/** Stands in for the files, properties and clock that the JDK's two readers of {@code tzdb.dat} use. */
final class ZoneFile {
    // The name is that of the field of java.io.File.
    static String separator = "/";

    ZoneFile(String directory, String name) {
    }

    static String getProperty(String name, String fallback) {
        return fallback;
    }

    /** The readers only ask whether the last change of a zone's standard offset is past, and it is taken to be. */
    static long currentTimeMillis() {
        return Long.MAX_VALUE;
    }

    static void arraycopy(Object source, int sourceStart, Object target, int targetStart, int length) {
        System.arraycopy(source, sourceStart, target, targetStart, length);
    }

    /** Stands in for {@code FileInputStream}. */
    static final class Input extends ByteArrayInputStream {
        Input(ZoneFile file) {
            super(Codec.encodeSingleBytes(Data.Zones.text(), 0xff));
        }
    }
}
