package weir.library.java.nio.charset;

import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import weir.library.CaseMapping;
import weir.library.Messages;

/** Knows only the standard charsets. */
final class CharsetPatch {
    private String name;
    private String[] aliases;

    public CharsetPatch(String name, String[] aliases) {
        checkName(name);
        this.name = name;
        this.aliases = aliases == null ? new String[0] : aliases;
    }

    public static Charset defaultCharset() {
        return StandardCharsets.UTF_8;
    }

    private static Charset lookup(String wanted) {
        if (wanted == null) {
            throw new IllegalArgumentException("Null charset name");
        }
        if (wanted.equals("UTF-8")) {
            return StandardCharsets.UTF_8;
        }
        Charset[] charsets = {
            StandardCharsets.UTF_8, StandardCharsets.ISO_8859_1, StandardCharsets.US_ASCII,
            StandardCharsets.UTF_16, StandardCharsets.UTF_16BE, StandardCharsets.UTF_16LE,
        };
        for (var charset : charsets) {
            if (((CharsetPatch) (Object) charset).isCalled(wanted)) {
                return charset;
            }
        }
        checkName(wanted);
        // A JVM may well know it, so this must not be an exception that the filter can handle.
        throw Messages.missing("the charset " + wanted);
    }

    private static native void checkName(String name);

    private boolean isCalled(String wanted) {
        for (var alias : aliases) {
            if (CaseMapping.equalsInAscii(alias, wanted)) {
                return true;
            }
        }
        return CaseMapping.equalsInAscii(name, wanted);
    }
}
