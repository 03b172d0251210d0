package weir.runtime;

import org.teavm.interop.Export;
import weir.Filter;
import weir.Verdict;

/** The interface {@code filter} in the canonical ABI. */
final class FilterExports {
    private static final int ACCEPT = 0;
    private static final int REJECT = 1;
    private static final int RESCHEDULE = 2;
    private static final int FAILED = 3;
    /** The level of a warning that says why a message has failed. */
    private static final int REASON = 131;

    private static Judge judge;

    /** Evaluates the current message with one kind of filter. */
    interface Judge {
        Verdict evaluate() throws Exception;
    }

    private FilterExports() {
    }

    static String start(Filter filter) {
        judge = () -> filter.evaluate(new BatchMessage());
        return Batch.declare(filter);
    }

    static String start(Judge adapter) {
        judge = adapter;
        return Batch.declare(null);
    }

    @Export(name = "weir:extension/filter@1.0.0#judge")
    static int judge(int batch, int length) {
        if (!Batch.open(batch)) {
            return Exports.result(Exports.ERROR, "unknown batch layout; rebuild the filter with this version of weir");
        }
        int count = Batch.count();
        int verdicts = Memory.allocate(count * (1 + Integer.BYTES));
        int size = count;
        for (int row = 0; row < count; row++) {
            Batch.select(row);
            Verdict verdict = evaluate();
            int code = code(verdict);
            Memory.putU8(verdicts + row, code);
            if (code == RESCHEDULE) {
                Memory.putI32(verdicts + size, (int) verdict.delayMillis());
                size += Integer.BYTES;
            }
        }
        return Exports.result(Exports.OK, verdicts, size);
    }

    /** Returns the verdict on the current message, or logs its failure and returns null. */
    private static Verdict evaluate() {
        Failures.reset();
        Verdict verdict = null;
        try {
            verdict = judge.evaluate();
        } catch (Throwable error) {
            Failures.record(error);
        }
        if (verdict != null && !Failures.hasFailed()) {
            return verdict;
        }
        Host.log(REASON, Failures.hasFailed() ? Failures.reason() : "the filter returned null instead of a verdict");
        return null;
    }

    private static int code(Verdict verdict) {
        if (verdict == null) {
            return FAILED;
        }
        if (verdict == Verdict.ACCEPT) {
            return ACCEPT;
        }
        return verdict == Verdict.REJECT ? REJECT : RESCHEDULE;
    }
}
