package org.apache.pulsar.broker.service.persistent;

import org.apache.pulsar.broker.service.AbstractSubscription;
import weir.runtime.Current;

/** weir's stand-in for Pulsar's class. */
public final class PersistentSubscription extends AbstractSubscription {
    public PersistentSubscription(Current current) {
    }
}
