package org.apache.pulsar.broker.service;

import java.util.Map;
import weir.Field;

/** weir's stand-in for Pulsar's class. */
public abstract class AbstractSubscription extends BrokerObject implements Subscription {
    protected AbstractSubscription() {
    }

    @Override
    public final String getName() {
        return requiredText(Field.SUBSCRIPTION);
    }

    @Override
    public final String getTopicName() {
        return requiredText(Field.TOPIC);
    }

    @Override
    public final Topic getTopic() {
        return new NamedTopic(getTopicName());
    }

    @Override
    public final Map<String, String> getSubscriptionProperties() {
        return hashMap(Field.SUBSCRIPTION_PROPERTIES);
    }

    @Override
    public final String toString() {
        return "Subscription{topic=" + getTopicName() + ", name=" + getName() + "}";
    }

    private static final class NamedTopic extends BrokerObject implements Topic {
        private final String name;

        NamedTopic(String name) {
            this.name = name;
        }

        @Override
        public String getName() {
            return name;
        }

        @Override
        public String toString() {
            return "Topic{topic=" + name + "}";
        }
    }
}
