package org.apache.pulsar.common.api.proto;

/** weir's stand-in for Pulsar's class. */
public final class KeyValue {
    private final String key;
    private final String value;

    KeyValue(String key, String value) {
        this.key = key;
        this.value = value;
    }

    public boolean hasKey() {
        return key != null;
    }

    public String getKey() {
        return key;
    }

    public boolean hasValue() {
        return value != null;
    }

    public String getValue() {
        return value;
    }
}
