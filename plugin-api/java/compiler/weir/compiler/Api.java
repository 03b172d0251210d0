package weir.compiler;

/** The interfaces that make a class an extension. */
enum Api {
    FILTER("filter", "weir/Filter", "FilterExports"),
    ROCKETMQ("filter", "org/apache/rocketmq/common/filter/MessageFilter", "RocketmqAdapter"),
    ROCKETMQ_3("filter", "com/alibaba/rocketmq/common/filter/MessageFilter", "Rocketmq3Adapter"),
    PULSAR("filter", "org/apache/pulsar/broker/service/plugin/EntryFilter", "PulsarAdapter"),
    LISTER("lister", "weir/Lister", "ListerExports");

    private final String kind;
    private final String type;
    private final String starter;

    Api(String kind, String type, String starter) {
        this.kind = kind;
        this.type = type;
        this.starter = starter;
    }

    String kind() {
        return kind;
    }

    /** Returns the internal name of the interface. */
    String type() {
        return type;
    }

    /** Returns the internal name of the runtime's class whose method {@code start} takes such an extension. */
    String starter() {
        return "weir/runtime/" + starter;
    }
}
