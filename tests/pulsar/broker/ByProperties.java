import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.pulsar.broker.DefaultPulsarResourcesExtended;
import org.apache.pulsar.broker.PulsarServerException;
import org.apache.pulsar.client.admin.PulsarAdmin;
import org.apache.pulsar.common.api.proto.CommandGetTopicsOfNamespace.Mode;
import org.apache.pulsar.common.naming.NamespaceName;
import org.apache.pulsar.common.naming.TopicName;

/** Lists the topics that have all requested properties, like the sample in Pulsar's own tests. */
public class ByProperties extends DefaultPulsarResourcesExtended {
    @Override
    public CompletableFuture<List<String>> listTopicOfNamespace(
            NamespaceName namespace, Mode mode, Map<String, String> wanted) {
        CompletableFuture<List<String>> all = super.listTopicOfNamespace(namespace, mode, null);
        if (wanted == null || wanted.isEmpty()) {
            return all;
        }
        return all.thenCompose(names -> having(names, wanted));
    }

    private CompletableFuture<List<String>> having(List<String> names, Map<String, String> wanted) {
        PulsarAdmin admin;
        try {
            admin = getPulsarService().getAdminClient();
        } catch (PulsarServerException error) {
            return CompletableFuture.failedFuture(error);
        }
        CompletableFuture<List<String>> found = CompletableFuture.completedFuture(new ArrayList<>());
        for (String name : names) {
            // Partitions have the properties of their topic.
            String topic = TopicName.get(name).getPartitionedTopicName();
            found = found.thenCombine(admin.topics().getPropertiesAsync(topic), (list, properties) -> {
                if (properties != null && properties.entrySet().containsAll(wanted.entrySet())) {
                    list.add(name);
                }
                return list;
            });
        }
        return found;
    }
}
