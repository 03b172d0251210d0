package org.apache.pulsar.broker.service.plugin;

import org.apache.bookkeeper.mledger.Entry;

/** weir's stand-in for Pulsar's interface. */
public interface EntryFilter {
    /** A verdict. */
    enum FilterResult {
        ACCEPT,
        REJECT,
        RESCHEDULE
    }

    FilterResult filterEntry(Entry entry, FilterContext context);

    /** weir discards an instance without calling this. */
    void close();
}
