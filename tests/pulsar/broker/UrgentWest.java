import org.apache.bookkeeper.mledger.Entry;
import org.apache.pulsar.broker.service.plugin.EntryFilter;
import org.apache.pulsar.broker.service.plugin.FilterContext;
import org.apache.pulsar.common.api.proto.KeyValue;
import org.apache.pulsar.common.api.proto.MessageMetadata;

/** The test filter urgent-west as a Pulsar entry filter. */
public class UrgentWest implements EntryFilter {
    @Override
    public FilterResult filterEntry(Entry entry, FilterContext context) {
        MessageMetadata metadata = context.getMsgMetadata();
        String region = property(metadata, "region");
        String priority = property(metadata, "priority");
        boolean urgent = "us-west".equals(region) && priority != null && Integer.parseInt(priority) > 3;
        return urgent ? FilterResult.ACCEPT : FilterResult.REJECT;
    }

    private static String property(MessageMetadata metadata, String name) {
        for (int i = 0; i < metadata.getPropertiesCount(); i++) {
            KeyValue property = metadata.getPropertyAt(i);
            if (property.getKey().equals(name)) {
                return property.getValue();
            }
        }
        return null;
    }

    @Override
    public void close() {}
}
