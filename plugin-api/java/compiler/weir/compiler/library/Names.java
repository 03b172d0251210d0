package weir.compiler.library;

import org.teavm.asm.Opcodes;
import org.teavm.asm.commons.Remapper;

/** Converts between the name of a library class, that of TeaVM's version of it, and that of its patch. */
final class Names {
    /** Gives TeaVM's classes and the patches the names that they have in a component. */
    static final Remapper TO_LIBRARY = new Remapper(Opcodes.ASM9) {
        @Override
        public String map(String name) {
            return isPatch(name) ? target(name) : isTeaVm(name) ? original(name) : name;
        }
    };

    private static final String TEAVM = "org/teavm/classlib/";
    private static final String PATCHES = "weir/library/";
    private static final String SUFFIX = "Patch";

    private Names() {
    }

    /** Returns {@code org/teavm/classlib/java/util/TMap} for {@code java/util/Map}. */
    static String teaVm(String name) {
        int simple = name.lastIndexOf('/') + 1;
        return TEAVM + name.substring(0, simple) + "T" + name.substring(simple);
    }

    static boolean isTeaVm(String name) {
        return name.startsWith(TEAVM + "java/") && name.startsWith("T", name.lastIndexOf('/') + 1);
    }

    /** The inverse of {@link #teaVm}. */
    static String original(String teaVm) {
        int simple = teaVm.lastIndexOf('/') + 1;
        return teaVm.substring(TEAVM.length(), simple) + teaVm.substring(simple + 1);
    }

    /** Returns {@code weir/library/java/util/MapPatch$Entry} for {@code java/util/Map$Entry}. */
    static String patch(String name) {
        int end = endOfOuterClass(name);
        return PATCHES + name.substring(0, end) + SUFFIX + name.substring(end);
    }

    private static boolean isPatch(String name) {
        return name.startsWith(PATCHES) && name.startsWith(SUFFIX, endOfOuterClass(name) - SUFFIX.length());
    }

    private static String target(String patch) {
        int end = endOfOuterClass(patch);
        return patch.substring(PATCHES.length(), end - SUFFIX.length()) + patch.substring(end);
    }

    private static int endOfOuterClass(String name) {
        int dollar = name.indexOf('$');
        return dollar < 0 ? name.length() : dollar;
    }
}
