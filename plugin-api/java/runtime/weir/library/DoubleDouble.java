package weir.library;

/** A number with about 106 bits of precision, as the sum of a double and its rounding error (Dekker, 1971). */
record DoubleDouble(double high, double low) {
    private static final double SPLITTER = 0x1p27 + 1;

    static DoubleDouble of(double value) {
        return new DoubleDouble(value, 0);
    }

    DoubleDouble plus(double other) {
        var sum = sum(high, other);
        return sum(sum.high, sum.low + low);
    }

    DoubleDouble plus(DoubleDouble other) {
        return plus(other.high).plus(other.low);
    }

    DoubleDouble minus(DoubleDouble other) {
        return plus(-other.high).plus(-other.low);
    }

    DoubleDouble times(double other) {
        return times(of(other));
    }

    DoubleDouble times(DoubleDouble other) {
        double product = high * other.high;
        double a = upperHalf(high);
        double b = upperHalf(other.high);
        double error = a * b - product + a * (other.high - b) + (high - a) * b + (high - a) * (other.high - b);
        return sum(product, error + (high * other.low + low * other.high));
    }

    DoubleDouble over(DoubleDouble other) {
        double quotient = high / other.high;
        return sum(quotient, minus(other.times(quotient)).high / other.high);
    }

    DoubleDouble sqrt() {
        double root = Math.sqrt(high);
        return root == 0 ? this : sum(root, minus(of(root).times(root)).high / (2 * root));
    }

    /** Multiplies by a power of two. */
    DoubleDouble scale(int exponent) {
        return new DoubleDouble(Math.scalb(high, exponent), Math.scalb(low, exponent));
    }

    private static DoubleDouble sum(double a, double b) {
        double sum = a + b;
        double part = sum - a;
        return new DoubleDouble(sum, a - (sum - part) + (b - part));
    }

    private static double upperHalf(double value) {
        double scaled = SPLITTER * value;
        return scaled - (scaled - value);
    }
}
