package weir.library;

import weir.runtime.Host;

/** The methods that the compiler's Patcher puts in place of TeaVM's. */
public final class Patches {
    private static final double LN2 = 0.6931471805599453;
    private static StringBuilder line;
    private static int zero;

    public static Throwable fillInStackTrace(Throwable self) { return self; }
    public static void ensureStackTrace(Throwable self) {}
    public static void setCurrentThread(Thread thread) {}
    public static void init(org.teavm.interop.Address directBuffers, int size, int limit) {}
    public static long currentTimeMillis() { return Host.nanoseconds(0) / 1_000_000; }
    public static long nanoTime() { return Host.nanoseconds(1); }
    public static double random() { return (Host.randomBits() >>> 11) * 0x1p-53; }
    public static void putCharStderr(char c) { putCharStdout(c); }

    public static void putCharStdout(char c) {
        if (line == null) line = new StringBuilder();
        if (c != '\n') line.append(c);
        if (c == '\n' || line.length() >= 4096) {
            Host.log(2, line.toString());
            line.setLength(0);
        }
    }

    public static void seemToThrow() {
        if (zero != 0) throw implicitException();
    }

    private static RuntimeException implicitException() {
        return zero == 1 ? new NullPointerException() : zero == 2 ? new ClassCastException() : new ArrayIndexOutOfBoundsException();
    }

    public static int decodeDigit(char c) { return c >= '0' && c <= '9' ? c - '0' : Character.digit(c, 36); }
    public static boolean isBlank(String self) { return self.strip().isEmpty(); }
    public static long round(double x) { return (long) Math.floor(x) + (x - Math.floor(x) >= 0.5 ? 1 : 0); }
    public static int round(float x) { return (int) Math.floor(x + 0.5); }

    @org.teavm.interop.Import(module = "linker", name = "nearest")
    public static native double rint(double x);

    public static int divide(int a, int b) { return check(b) == -1 ? -a : a / b; }
    public static long divide(long a, long b) { return check(b) == -1 ? -a : a / b; }
    public static int remainder(int a, int b) { return a % (int) check(b); }
    public static long remainder(long a, long b) { return a % check(b); }

    private static long check(long divisor) {
        if (divisor == 0) throw new ArithmeticException("/ by zero");
        return divisor;
    }

    // These three are plain series, and can be wrong in the last digits. A product needs a real maths library.

    public static double log(double x) {
        if (!(x > 0) || x > Double.MAX_VALUE) return x == 0 ? Double.NEGATIVE_INFINITY : x > 0 ? x : Double.NaN;
        int twos = 0;
        for (; x > 1.5; x /= 2) twos++;
        for (; x < 0.75; x *= 2) twos--;
        double z = (x - 1) / (x + 1), sum = 0;
        for (int k = 27; k > 0; k -= 2) sum = sum * z * z + 1.0 / k;
        return twos * LN2 + 2 * z * sum;
    }

    public static double exp(double x) {
        if (Math.abs(x) > 750) return x > 0 ? Double.POSITIVE_INFINITY : 0;
        int twos = (int) (x / LN2);
        double rest = x - twos * LN2, sum = 1;
        for (int k = 20; k > 0; k--) sum = 1 + sum * rest / k;
        return sum * pow(2, twos);
    }

    public static double pow(double x, double y) {
        if (y != (int) y) return exp(y * log(x));
        double product = 1;
        for (long n = Math.abs((long) y); n > 0; n >>= 1, x *= x) if ((n & 1) != 0) product *= x;
        return y < 0 ? 1 / product : product;
    }
}
