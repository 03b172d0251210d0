package weir.runtime;

import org.apache.bookkeeper.mledger.Entry;
import org.apache.pulsar.broker.service.plugin.EntryFilter;
import org.apache.pulsar.broker.service.plugin.EntryFilter.FilterResult;
import org.apache.pulsar.broker.service.plugin.FilterContext;
import org.apache.pulsar.common.api.proto.MessageMetadata;
import weir.Verdict;

/** Runs a Pulsar entry filter. */
final class PulsarAdapter implements FilterExports.Judge {
    /** The default of Pulsar's {@code dispatcherEntryFilterRescheduledMessageDelay}. */
    private static final int RESCHEDULE_MILLIS = 1000;

    private final EntryFilter filter;
    private final FilterContext context = new FilterContext(Current.MESSAGE);

    private PulsarAdapter(EntryFilter filter) {
        this.filter = filter;
    }

    static String start(EntryFilter filter) {
        return FilterExports.start(new PulsarAdapter(filter));
    }

    @Override
    public Verdict evaluate() {
        FilterResult result = filter.filterEntry(new CurrentEntry(), context);
        if (result == FilterResult.RESCHEDULE) {
            return Verdict.rescheduleMillis(RESCHEDULE_MILLIS);
        }
        // Pulsar takes null to mean ACCEPT.
        return Verdict.acceptIf(result != FilterResult.REJECT);
    }

    private static final class CurrentEntry extends View implements Entry {
        @Override
        public MessageMetadata getMessageMetadata() {
            requireCurrent();
            return new MessageMetadata(Current.MESSAGE);
        }
    }
}
