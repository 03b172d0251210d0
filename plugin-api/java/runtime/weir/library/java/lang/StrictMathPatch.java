package weir.library.java.lang;

import weir.library.Instructions;

/** The other native methods of JDK 17 stay undefined, because they must give the very bits that fdlibm gives. */
final class StrictMathPatch {
    public static double sqrt(double x) {
        return Instructions.sqrt(x);
    }
}
