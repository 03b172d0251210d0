package org.apache.pulsar.common.api.proto;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import weir.Field;
import weir.runtime.Current;
import weir.runtime.View;

/** weir's stand-in for Pulsar's class. As in Pulsar 4.2, an optional field that is not set is empty or 0. */
public final class MessageMetadata extends View {
    private List<KeyValue> properties;

    public MessageMetadata(Current current) {
    }

    public List<KeyValue> getPropertiesList() {
        if (properties == null) {
            List<KeyValue> list = new ArrayList<>();
            for (Map.Entry<String, String> property : map(Field.PROPERTIES).entrySet()) {
                list.add(new KeyValue(property.getKey(), property.getValue()));
            }
            properties = list;
        }
        return properties;
    }

    public int getPropertiesCount() {
        return getPropertiesList().size();
    }

    public KeyValue getPropertyAt(int index) {
        return getPropertiesList().get(index);
    }

    public boolean hasPartitionKey() {
        return has(Field.KEY);
    }

    public String getPartitionKey() {
        return hasPartitionKey() ? text(Field.KEY) : "";
    }

    public boolean hasOrderingKey() {
        return has(Field.ORDERING_KEY);
    }

    public byte[] getOrderingKey() {
        return hasOrderingKey() ? bytes(Field.ORDERING_KEY) : new byte[0];
    }

    public int getOrderingKeySize() {
        return getOrderingKey().length;
    }

    public boolean hasEventTime() {
        return has(Field.EVENT_TIME);
    }

    public long getEventTime() {
        return number(Field.EVENT_TIME).orElse(0);
    }

    public boolean hasProducerName() {
        return has(Field.PRODUCER);
    }

    public String getProducerName() {
        return requiredText(Field.PRODUCER);
    }

    public boolean hasPublishTime() {
        return has(Field.PUBLISH_TIME);
    }

    public long getPublishTime() {
        return requiredNumber(Field.PUBLISH_TIME);
    }

    public boolean hasSequenceId() {
        return has(Field.SEQUENCE_ID);
    }

    public long getSequenceId() {
        return requiredNumber(Field.SEQUENCE_ID);
    }

    public boolean hasReplicatedFrom() {
        return has(Field.REPLICATED_FROM);
    }

    public String getReplicatedFrom() {
        return hasReplicatedFrom() ? text(Field.REPLICATED_FROM) : "";
    }

    public boolean hasDeliverAtTime() {
        return has(Field.DELIVER_AT_TIME);
    }

    public long getDeliverAtTime() {
        return number(Field.DELIVER_AT_TIME).orElse(0);
    }

    /** A marker is the broker's own entry, and never reaches a filter. */
    public boolean hasMarkerType() {
        return false;
    }

    public int getMarkerType() {
        return 0;
    }

    /** A filter sees each message as if it had been sent unbatched. */
    public boolean hasNumMessagesInBatch() {
        return false;
    }

    public int getNumMessagesInBatch() {
        return 1;
    }
}
