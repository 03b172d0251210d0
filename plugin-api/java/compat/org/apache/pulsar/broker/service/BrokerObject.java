package org.apache.pulsar.broker.service;

import weir.runtime.Host;
import weir.runtime.View;

/** An object that lives long in Pulsar, but is created for each message here, and so cannot be a key. */
abstract class BrokerObject extends View {
    @Override
    public final boolean equals(Object other) {
        throw notAKey();
    }

    @Override
    public final int hashCode() {
        throw notAKey();
    }

    private static RuntimeException notAKey() {
        return Host.unsupported("a topic, subscription or consumer cannot be compared or be a key; use its name");
    }
}
