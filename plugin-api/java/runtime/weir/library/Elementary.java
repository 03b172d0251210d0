package weir.library;

/**
 * The logarithms, and the trigonometric and hyperbolic functions of {@link Math}.
 *
 * <p>They sum power series with twice the precision, so that the result is the nearest double almost always, and well
 * within the error that {@code Math} allows. Libraries are faster, but their tables would be part of every filter that
 * uses {@code BigDecimal}, because {@code BigInteger}'s initializer takes logarithms.
 */
public final class Elementary {
    private static final DoubleDouble ONE = DoubleDouble.of(1);
    private static final DoubleDouble LN_2 = new DoubleDouble(0.6931471805599453, 2.3190468138462996e-17);
    private static final DoubleDouble LN_10 = new DoubleDouble(2.302585092994046, -2.1707562233822494e-16);
    private static final DoubleDouble HALF_PI = new DoubleDouble(1.5707963267948966, 6.123233995736766e-17);
    private static final double HALF_PI_REST = -1.4973849048591698e-33;
    /** A series ends with the first term that is smaller than this part of the sum. */
    private static final double PRECISION = 0x1p-70;
    /** Below this, the second term of each series is lost in rounding. */
    private static final double TINY = 0x1p-60;
    /** Above this, the reduction of an angle needs more digits of pi. */
    private static final double MAX_ANGLE = 0x1p48;
    /** Above this, 1 is lost in rounding when it is added to the exponential function. */
    private static final double LARGE_EXPONENT = 45;

    private Elementary() {
    }

    /** See {@link Math#log}. */
    public static double log(double x) {
        return x > 0 && x <= Double.MAX_VALUE ? log(DoubleDouble.of(x)).high() : specialLog(x);
    }

    /** See {@link Math#log10}. */
    public static double log10(double x) {
        return x > 0 && x <= Double.MAX_VALUE ? log(DoubleDouble.of(x)).over(LN_10).high() : specialLog(x);
    }

    /** See {@link Math#log1p}. */
    public static double log1p(double x) {
        if (Math.abs(x) < TINY) {
            return x;
        }
        return x > -1 && x <= Double.MAX_VALUE ? log(ONE.plus(x)).high() : specialLog(1 + x);
    }

    /** See {@link Math#sin}. */
    public static double sin(double x) {
        return Math.abs(x) < TINY ? x : sine(x, 0).high();
    }

    /** See {@link Math#cos}. */
    public static double cos(double x) {
        return sine(x, 1).high();
    }

    /** See {@link Math#tan}. */
    public static double tan(double x) {
        return Math.abs(x) < TINY ? x : sine(x, 0).over(sine(x, 1)).high();
    }

    /** See {@link Math#asin}. */
    public static double asin(double x) {
        return Math.abs(x) < TINY ? x : Math.copySign(angle(DoubleDouble.of(Math.abs(x)), leg(x)).high(), x);
    }

    /** See {@link Math#acos}. */
    public static double acos(double x) {
        return mirror(angle(leg(x), DoubleDouble.of(Math.abs(x))), x < 0);
    }

    /** See {@link Math#atan2}. */
    public static double atan2(double y, double x) {
        double up = Math.abs(y);
        double across = Math.abs(x);
        DoubleDouble angle;
        if (Double.isNaN(x) || Double.isNaN(y)) {
            return Double.NaN;
        } else if (up == across) {
            angle = HALF_PI.times(up == 0 ? 0 : 0.5);
        } else if (up / across < TINY) {
            angle = DoubleDouble.of(up / across);
        } else if (across / up < TINY) {
            angle = HALF_PI;
        } else {
            int exponent = -Math.getExponent(up);
            angle = angle(DoubleDouble.of(up).scale(exponent), DoubleDouble.of(across).scale(exponent));
        }
        return Math.copySign(mirror(angle, Math.copySign(1, x) < 0), y);
    }

    /** See {@link Math#expm1}. */
    public static double expm1(double x) {
        return Math.abs(x) < TINY ? x : Math.abs(x) < LARGE_EXPONENT ? growth(x).high() : Math.exp(x) - 1;
    }

    /** See {@link Math#sinh}. */
    public static double sinh(double x) {
        if (Math.abs(x) < TINY) {
            return x;
        }
        return Math.abs(x) < LARGE_EXPONENT ? growth(x).minus(growth(-x)).high() / 2 : Math.copySign(cosh(x), x);
    }

    /** See {@link Math#cosh}. */
    public static double cosh(double x) {
        if (Math.abs(x) < LARGE_EXPONENT) {
            return growth(x).plus(growth(-x)).plus(2).high() / 2;
        }
        double whole = Math.exp(Math.abs(x));
        double root = Math.exp(Math.abs(x) / 2);
        return Double.isFinite(whole) ? whole / 2 : root / 2 * root;
    }

    /** See {@link Math#tanh}. */
    public static double tanh(double x) {
        if (Math.abs(x) < TINY || !(Math.abs(x) < LARGE_EXPONENT)) {
            return Math.abs(x) < TINY ? x : Math.signum(x);
        }
        var growth = growth(2 * x);
        return growth.over(growth.plus(2)).high();
    }

    private static double specialLog(double x) {
        return x == 0 ? Double.NEGATIVE_INFINITY : x > 0 ? x : Double.NaN;
    }

    private static DoubleDouble log(DoubleDouble x) {
        int twos = x.high() < 1 ? Math.getExponent(x.high() * 0x1p64) - 64 : Math.getExponent(x.high());
        if (Math.scalb(x.high(), -twos) > 1.5) {
            twos++;
        }
        var rest = x.scale(-twos);
        return oddSeries(rest.plus(-1).over(rest.plus(1)), 1).times(2).plus(LN_2.times(twos));
    }

    /** Returns the sine of {@code x} plus a number of right angles. */
    private static DoubleDouble sine(double x, int rightAngles) {
        if (Double.isFinite(x) && Math.abs(x) > MAX_ANGLE) {
            throw Messages.missing("trigonometry for angles above 2^48");
        }
        double turns = Math.rint(x / HALF_PI.high());
        var rest = DoubleDouble.of(x).minus(DoubleDouble.of(turns).times(HALF_PI.high()))
                .minus(DoubleDouble.of(turns).times(HALF_PI.low())).plus(-turns * HALF_PI_REST);
        long quadrant = (long) turns + rightAngles;
        boolean cosine = (quadrant & 1) != 0;
        var factor = rest.times(rest).times(-1);
        var term = cosine ? ONE : rest;
        var sum = term;
        for (int n = cosine ? 2 : 3; matters(term, sum); n += 2) {
            term = term.times(factor).over(DoubleDouble.of(n * (n - 1)));
            sum = sum.plus(term);
        }
        return (quadrant & 2) == 0 ? sum : sum.times(-1);
    }

    /** Returns the other leg of a right triangle whose hypotenuse is 1. */
    private static DoubleDouble leg(double x) {
        return ONE.plus(x).times(ONE.plus(-x)).sqrt();
    }

    /** Returns the angle of a point in the first quadrant. */
    private static DoubleDouble angle(DoubleDouble up, DoubleDouble across) {
        if (up.high() > across.high()) {
            return HALF_PI.minus(angle(across, up));
        }
        // Halving the angle twice makes the series short.
        var tangent = up.over(across);
        for (int i = 0; i < 2; i++) {
            tangent = tangent.over(tangent.times(tangent).plus(1).sqrt().plus(1));
        }
        return oddSeries(tangent, -1).times(4);
    }

    private static double mirror(DoubleDouble angle, boolean left) {
        return (left ? HALF_PI.times(2).minus(angle) : angle).high();
    }

    /** Returns the exponential function minus 1. */
    private static DoubleDouble growth(double x) {
        int twos = (int) Math.rint(x / LN_2.high());
        var rest = DoubleDouble.of(x).minus(LN_2.times(twos));
        var term = rest;
        var sum = rest;
        for (int n = 2; matters(term, sum); n++) {
            term = term.times(rest).over(DoubleDouble.of(n));
            sum = sum.plus(term);
        }
        return twos == 0 ? sum : sum.plus(1).scale(twos).plus(-1);
    }

    /** Returns the inverse hyperbolic tangent for a sign of 1, and the arc tangent for -1. */
    private static DoubleDouble oddSeries(DoubleDouble x, int sign) {
        var factor = x.times(x).times(sign);
        var power = x;
        var sum = x;
        for (int n = 3; matters(power, sum); n += 2) {
            power = power.times(factor);
            sum = sum.plus(power.over(DoubleDouble.of(n)));
        }
        return sum;
    }

    private static boolean matters(DoubleDouble term, DoubleDouble sum) {
        return Math.abs(term.high()) > PRECISION * Math.abs(sum.high());
    }
}
