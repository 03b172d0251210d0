package org.apache.pulsar.broker.service.nonpersistent;

import org.apache.pulsar.broker.service.AbstractSubscription;
import weir.runtime.Current;

/** weir's stand-in for Pulsar's class. */
public final class NonPersistentSubscription extends AbstractSubscription {
    public NonPersistentSubscription(Current current) {
    }
}
