package weir;

import java.time.Duration;

/** A filter's decision on one message. */
public final class Verdict {
    /** Passes the message to the next filter, or to a consumer. */
    public static final Verdict ACCEPT = new Verdict(0);

    /** Acknowledges the message permanently for this subscription, without delivering it. */
    public static final Verdict REJECT = new Verdict(0);

    private static final long MAX_DELAY_MILLIS = 0xffff_ffffL;

    private final long delayMillis;

    private Verdict(long delayMillis) {
        this.delayMillis = delayMillis;
    }

    /** Returns {@link #ACCEPT} if the condition holds, and otherwise {@link #REJECT}. */
    public static Verdict acceptIf(boolean condition) {
        return condition ? ACCEPT : REJECT;
    }

    /** Evaluates the message again after a delay, which is limited to between zero and about 49 days. */
    public static Verdict reschedule(Duration delay) {
        long seconds = delay.getSeconds();
        // toMillis overflows for the longest durations.
        return rescheduleMillis(seconds < 0 || seconds > MAX_DELAY_MILLIS ? seconds : delay.toMillis());
    }

    /** Is {@link #reschedule} with a delay in milliseconds. */
    public static Verdict rescheduleMillis(long delayMillis) {
        return new Verdict(Math.max(0, Math.min(delayMillis, MAX_DELAY_MILLIS)));
    }

    /** Returns whether the message is to be evaluated again. */
    public boolean isReschedule() {
        return this != ACCEPT && this != REJECT;
    }

    /** Returns the delay of a reschedule verdict, and 0 for the others. */
    public long delayMillis() {
        return delayMillis;
    }

    @Override
    public boolean equals(Object other) {
        return this == other || other instanceof Verdict verdict
                && isReschedule() && verdict.isReschedule() && delayMillis == verdict.delayMillis;
    }

    @Override
    public int hashCode() {
        return (int) delayMillis;
    }

    @Override
    public String toString() {
        if (isReschedule()) {
            return "reschedule in " + delayMillis + " ms";
        }
        return this == ACCEPT ? "accept" : "reject";
    }
}
