package weir.library.java.util.regex;

/** Names the nested interface. */
final class PatternPatch {
    /** A set of code points. */
    interface CharPredicate {
        boolean is(int codePoint);
    }
}
