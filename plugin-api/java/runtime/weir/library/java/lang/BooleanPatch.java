package weir.library.java.lang;

import weir.library.CaseMapping;

/** Parses without the tables for case mapping. */
final class BooleanPatch {
    public static boolean parseBoolean(String text) {
        return text != null && CaseMapping.equalsInAscii(text, "true");
    }
}
