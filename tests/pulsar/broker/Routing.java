import java.util.Arrays;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.bookkeeper.mledger.Entry;
import org.apache.pulsar.broker.service.plugin.EntryFilter;
import org.apache.pulsar.broker.service.plugin.FilterContext;
import org.apache.pulsar.common.api.proto.KeyValue;
import org.apache.pulsar.common.api.proto.MessageMetadata;

/** An entry filter that reads a message's metadata, and the properties of the subscription and the consumer. */
public class Routing implements EntryFilter {
    @Override
    public FilterResult filterEntry(Entry entry, FilterContext context) {
        MessageMetadata metadata = context.getMsgMetadata();
        if (metadata.hasPartitionKey() && metadata.getPartitionKey().equals(context.getSubscription().getName())) {
            return FilterResult.ACCEPT;
        }
        Map<String, String> properties =
                metadata.getPropertiesList().stream().collect(Collectors.toMap(KeyValue::getKey, KeyValue::getValue));
        String regions = context.getSubscription().getSubscriptionProperties().getOrDefault("regions", "");
        if (!Arrays.asList(regions.split(",\\s*")).contains(properties.get("region"))) {
            return FilterResult.REJECT;
        }
        try {
            double minimum = Double.parseDouble(context.getConsumer().getMetadata().getOrDefault("minimum", "0"));
            boolean isLarge = Double.parseDouble(properties.getOrDefault("total", "")) >= minimum;
            return isLarge ? FilterResult.ACCEPT : FilterResult.REJECT;
        } catch (NumberFormatException e) {
            return FilterResult.REJECT;
        }
    }

    @Override
    public void close() {
        // It holds no resources.
    }
}
