package org.apache.pulsar.broker.service;

/** weir's stand-in for Pulsar's interface. */
public interface Topic {
    String getName();
}
