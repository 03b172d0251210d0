package weir.testing;

import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import weir.Lister;
import weir.Request;

/** The topics of one namespace, for unit tests of a lister. */
public final class TestNamespace {
    private final String namespace;
    private final Map<String, Map<String, String>> topics = new TreeMap<>();

    /** Creates an empty namespace {@code public/default}. */
    public TestNamespace() {
        this("public/default");
    }

    /** Creates an empty namespace with the name {@code tenant/namespace}. */
    public TestNamespace(String namespace) {
        this.namespace = namespace;
    }

    /** Adds a topic with its properties. The name is a full name, or the short name of a persistent topic. */
    public TestNamespace withTopic(String name, Map<String, String> properties) {
        topics.put(name.contains("://") ? name : persistentPrefix() + name, Map.copyOf(properties));
        return this;
    }

    /** Lists the persistent topics for a client that sends these properties and has no role. */
    public List<String> list(Lister lister, Map<String, String> properties) throws Exception {
        return list(lister, new Request(namespace, Request.Mode.PERSISTENT, properties, null));
    }

    /** Returns the names that the client would see, in order. Those of this namespace's persistent topics are short. */
    public List<String> list(Lister lister, Request request) throws Exception {
        Map<String, Map<String, String>> requested = new TreeMap<>(topics);
        requested.keySet().removeIf(name -> !isRequested(name, request));
        List<String> names = lister.list(request, new TestTopics(requested)).names(0, Integer.MAX_VALUE);
        return names.stream()
                .filter(name -> isRequested(name, request))
                .map(name -> name.startsWith(persistentPrefix()) ? name.substring(persistentPrefix().length()) : name)
                .toList();
    }

    private String persistentPrefix() {
        return "persistent://" + namespace + "/";
    }

    private static boolean isRequested(String name, Request request) {
        String prefix = "persistent://" + request.namespace() + "/";
        return request.mode() != Request.Mode.NON_PERSISTENT && name.startsWith(prefix)
                || request.mode() != Request.Mode.PERSISTENT && name.startsWith("non-" + prefix);
    }
}
