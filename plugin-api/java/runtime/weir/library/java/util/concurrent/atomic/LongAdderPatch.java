package weir.library.java.util.concurrent.atomic;

import weir.library.StandIn;

/** With one thread, this is a plain counter. */
@StandIn
class LongAdderPatch extends Number {
    private static final long serialVersionUID = 1;
    private long sum;

    public void add(long amount) {
        sum += amount;
    }

    public void increment() {
        add(1);
    }

    public void decrement() {
        add(-1);
    }

    public long sum() {
        return sum;
    }

    public void reset() {
        sum = 0;
    }

    public long sumThenReset() {
        long result = sum;
        sum = 0;
        return result;
    }

    @Override
    public int intValue() {
        return (int) sum();
    }

    @Override
    public long longValue() {
        return sum();
    }

    @Override
    public float floatValue() {
        return sum();
    }

    @Override
    public double doubleValue() {
        return sum();
    }

    @Override
    public String toString() {
        return Long.toString(sum());
    }
}
