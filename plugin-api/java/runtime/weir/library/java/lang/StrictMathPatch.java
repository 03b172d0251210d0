package weir.library.java.lang;

import weir.library.Instructions;

/** The instruction gives the same bits as the JDK's loop. */
final class StrictMathPatch {
    public static double sqrt(double x) {
        return Instructions.sqrt(x);
    }
}
