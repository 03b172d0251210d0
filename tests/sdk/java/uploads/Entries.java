package uploads;

import java.util.HashMap;
import java.util.Map;
import org.apache.bookkeeper.mledger.Entry;
import org.apache.pulsar.broker.service.Consumer;
import org.apache.pulsar.broker.service.Subscription;
import org.apache.pulsar.broker.service.persistent.PersistentSubscription;
import org.apache.pulsar.broker.service.plugin.EntryFilter;
import org.apache.pulsar.broker.service.plugin.FilterContext;
import org.apache.pulsar.common.api.proto.KeyValue;
import org.apache.pulsar.common.api.proto.MessageMetadata;

/** An entry filter. It returns the verdict that {@code do} names, or compares that value with {@code want}. */
public class Entries implements EntryFilter {
    private MessageMetadata previous;

    @Override
    public FilterResult filterEntry(Entry entry, FilterContext context) {
        Map<String, String> properties = new HashMap<>();
        for (KeyValue property : context.getMsgMetadata().getPropertiesList()) {
            properties.put(property.getKey(), property.getValue());
        }
        String name = properties.remove("do");
        String want = properties.remove("want");
        if (want == null) {
            return name == null ? null : FilterResult.valueOf(name);
        }
        try {
            String got = String.valueOf(name.equals("properties") ? properties : value(name, context));
            if (!got.equals(want)) {
                throw new IllegalStateException("got " + got);
            }
            return FilterResult.ACCEPT;
        } catch (UnsupportedOperationException error) {
            // The message must fail nevertheless.
            return FilterResult.REJECT;
        } finally {
            previous = context.getMsgMetadata();
        }
    }

    private Object value(String name, FilterContext context) {
        MessageMetadata metadata = context.getMsgMetadata();
        Subscription subscription = context.getSubscription();
        Consumer consumer = context.getConsumer();
        return switch (name) {
            case "metadata" -> metadata.hasPartitionKey() + " " + metadata.getPartitionKey() + " "
                    + metadata.hasEventTime() + " " + metadata.getEventTime() + " " + metadata.getOrderingKeySize()
                    + " " + metadata.getProducerName() + " " + metadata.getPublishTime()
                    + " " + metadata.getSequenceId();
            case "subscription" -> subscription.getTopic().getName() + " " + subscription.getName() + " "
                    + subscription.getSubscriptionProperties();
            case "tier" -> subscription instanceof PersistentSubscription persistent
                    ? persistent.getSubscriptionProperties().get("tier") : "not persistent";
            case "consumer" -> consumer == null ? null : consumer.consumerName() + " " + consumer.getMetadata();
            case "zone" -> consumer.getMetadata().containsKey("zone");
            case "kept" -> previous.getPartitionKey();
            case "key" -> subscription.hashCode();
            default -> throw new IllegalArgumentException(name);
        };
    }

    @Override
    public void close() {
        previous = null;
    }
}
