package weir.library;

import weir.runtime.Failures;
import weir.runtime.Host;

/** The checks and operations of the Java language that TeaVM lacks. The compiler inserts the calls. */
public final class Language {
    private static final int FRACTION_BITS = 52;
    private static final int LOG_LEVEL_ERROR = 4;
    private static int zero;
    private static boolean sink;
    private static Error initializerFailure;

    private Language() {
    }

    /** Never throws, but TeaVM's analysis concludes that it can throw what checks and initializers throw. */
    static void seemToThrow() throws CloneNotSupportedException {
        if (zero != 0) {
            throwAnything();
        }
    }

    /** Makes a value seem to be needed. */
    static void use(int value) {
        sink = value == 0;
    }

    static void use(long value) {
        sink = value == 0;
    }

    static void use(float value) {
        sink = value == 0;
    }

    static void use(double value) {
        sink = value == 0;
    }

    static void use(Object value) {
        sink = value == null;
    }

    /** WebAssembly traps on a division by zero, and on the one that overflows. */
    static int divide(int dividend, int divisor) {
        return nonZero(divisor) == -1 ? -dividend : dividend / divisor;
    }

    static long divide(long dividend, long divisor) {
        return nonZero(divisor) == -1 ? -dividend : dividend / divisor;
    }

    static int remainder(int dividend, int divisor) {
        return dividend % (int) nonZero(divisor);
    }

    static long remainder(long dividend, long divisor) {
        return dividend % nonZero(divisor);
    }

    static float remainder(float dividend, float divisor) {
        return (float) remainder((double) dividend, (double) divisor);
    }

    /** Divides the significands as integers, because the result must be exact however large the quotient is. */
    static double remainder(double dividend, double divisor) {
        if (!Double.isFinite(dividend) || Double.isNaN(divisor) || divisor == 0) {
            return Double.NaN;
        }
        if (Math.abs(dividend) < Math.abs(divisor)) {
            return dividend;
        }
        long modulus = significand(divisor);
        long rest = significand(dividend) % modulus;
        for (int bits = exponent(dividend) - exponent(divisor); bits > 0; bits -= 10) {
            rest = (rest << Math.min(bits, 10)) % modulus;
        }
        return Math.copySign(Math.scalb((double) rest, exponent(divisor) - FRACTION_BITS), dividend);
    }

    static int arraySize(int size) {
        if (size < 0) {
            throw negativeSize(size);
        }
        return size;
    }

    static void checkStore(Object array, Object value) {
        if (value != null && !array.getClass().getComponentType().isInstance(value)) {
            throw new ArrayStoreException(value.getClass().getName());
        }
    }

    static boolean orArray(Object value, boolean isInstance) {
        return isInstance || value != null && value.getClass().isArray();
    }

    /** Returns the first label from {@code start} on that matches, given that any array matches {@code arrayLabel}. */
    static int orArrayLabel(Object value, int start, int matched, int arrayLabel) {
        return start <= arrayLabel && arrayLabel < matched && orArray(value, false) ? arrayLabel : matched;
    }

    /** An instance has one thread, so all that is left of {@code synchronized} is the check for null. */
    static void lock(Object monitor) {
        if (monitor == null) {
            throw new NullPointerException();
        }
    }

    /** Returns what a static initializer throws in place of {@code cause}. */
    static Error initializerFailed(Throwable cause) {
        initializerFailure = cause instanceof Error error ? error : new ExceptionInInitializerError(cause);
        return initializerFailure;
    }

    /** Traps, because a class of the library could not be initialized. weir then replaces the instance. */
    static Error abort(Throwable cause) {
        Host.log(LOG_LEVEL_ERROR, "a class of the library could not be initialized: " + Failures.describe(cause));
        // The check for a division by zero is not added to this class.
        zero = 1 / zero;
        return null;
    }

    /** Follows each read of a static field, which could otherwise see a class that is only half initialized. */
    static void checkInitializers() {
        if (initializerFailure != null) {
            throw halfInitialized();
        }
    }

    private static long nonZero(long divisor) {
        if (divisor == 0) {
            throw new ArithmeticException("/ by zero");
        }
        return divisor;
    }

    private static void throwAnything() throws CloneNotSupportedException {
        switch (zero) {
            case 1 -> throw new NullPointerException();
            case 2 -> throw new ClassCastException();
            case 3 -> throw new ArrayIndexOutOfBoundsException();
            case 4 -> throw new CloneNotSupportedException();
            default -> throw initializerFailure;
        }
    }

    private static RuntimeException negativeSize(int size) {
        return new NegativeArraySizeException(Integer.toString(size));
    }

    private static RuntimeException halfInitialized() {
        return Host.unsupported("a static initializer failed earlier: " + Failures.describe(initializerFailure));
    }

    private static int exponent(double value) {
        return Math.max(Math.getExponent(value), Double.MIN_EXPONENT);
    }

    private static long significand(double value) {
        long fraction = Double.doubleToRawLongBits(value) & (1L << FRACTION_BITS) - 1;
        return Math.getExponent(value) < Double.MIN_EXPONENT ? fraction : fraction | 1L << FRACTION_BITS;
    }
}
