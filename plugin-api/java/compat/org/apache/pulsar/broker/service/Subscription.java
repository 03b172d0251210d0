package org.apache.pulsar.broker.service;

import java.util.Map;

/** weir's stand-in for Pulsar's interface. */
public interface Subscription {
    String getName();

    String getTopicName();

    Topic getTopic();

    Map<String, String> getSubscriptionProperties();
}
