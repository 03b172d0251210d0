package org.apache.pulsar.broker.service;

import java.util.Map;
import org.apache.pulsar.broker.service.plugin.FilterContext;
import weir.Field;
import weir.runtime.Current;

/** weir's stand-in for Pulsar's class. */
public final class Consumer extends BrokerObject {
    public Consumer(Current current) {
    }

    public String consumerName() {
        return requiredText(Field.CONSUMER);
    }

    public Map<String, String> getMetadata() {
        return hashMap(Field.CONSUMER_PROPERTIES);
    }

    public Subscription getSubscription() {
        requireCurrent();
        return new FilterContext(Current.MESSAGE).getSubscription();
    }

    @Override
    public String toString() {
        return "Consumer{subscription=" + getSubscription() + ", consumerName=" + consumerName() + "}";
    }
}
