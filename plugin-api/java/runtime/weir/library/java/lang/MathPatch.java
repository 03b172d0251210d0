package weir.library.java.lang;

import weir.library.Elementary;
import weir.library.Instructions;
import weir.runtime.Host;

/** Uses instructions where WebAssembly has them, and {@link Elementary} instead of {@link StrictMath}. */
final class MathPatch {
    public static double sqrt(double x) {
        return Instructions.sqrt(x);
    }

    public static double floor(double x) {
        return Instructions.floor(x);
    }

    public static double ceil(double x) {
        return Instructions.ceil(x);
    }

    public static double rint(double x) {
        return Instructions.nearest(x);
    }

    public static double log(double x) {
        return Elementary.log(x);
    }

    public static double log10(double x) {
        return Elementary.log10(x);
    }

    public static double log1p(double x) {
        return Elementary.log1p(x);
    }

    public static double expm1(double x) {
        return Elementary.expm1(x);
    }

    public static double sin(double x) {
        return Elementary.sin(x);
    }

    public static double cos(double x) {
        return Elementary.cos(x);
    }

    public static double tan(double x) {
        return Elementary.tan(x);
    }

    public static double asin(double x) {
        return Elementary.asin(x);
    }

    public static double acos(double x) {
        return Elementary.acos(x);
    }

    public static double atan(double x) {
        return Elementary.atan2(x, 1);
    }

    public static double atan2(double y, double x) {
        return Elementary.atan2(y, x);
    }

    public static double sinh(double x) {
        return Elementary.sinh(x);
    }

    public static double cosh(double x) {
        return Elementary.cosh(x);
    }

    public static double tanh(double x) {
        return Elementary.tanh(x);
    }

    public static double random() {
        return (Host.randomBits() >>> 11) * 0x1p-53;
    }
}
