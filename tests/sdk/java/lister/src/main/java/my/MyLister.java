package my;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import weir.Default;
import weir.Extension;
import weir.Lister;
import weir.Request;
import weir.Table;
import weir.TopicSet;
import weir.Topics;

/** The conformance lister, which does what the request's property {@code do} says. */
@Extension(name = "conformance.Lister")
public final class MyLister implements Lister {
    private final Config config;
    private final Table catalogue;

    /** The configuration. */
    public record Config(@Default("team") String key) {
    }

    public MyLister(Config config) {
        this.config = config;
        this.catalogue = config.key().equals("table") ? Table.declare("catalogue", "team", "topic") : null;
    }

    @Override
    public TopicSet list(Request request, Topics topics) {
        String argument = request.properties().getOrDefault("arg", "");
        TopicSet selected = topics.withProperty(config.key(), argument);
        TopicSet gold = topics.withProperty("tier", "gold");
        return switch (request.properties().getOrDefault("do", "")) {
            case "all" -> topics.all();
            case "property" -> byName(selected, topics);
            case "union" -> selected.union(gold);
            case "intersect" -> selected.intersect(gold);
            case "difference" -> selected.without(gold);
            case "matching" -> topics.matching(argument);
            case "page" -> topics.named(topics.all().names(1, 2));
            case "table" -> topics.inTable(catalogue, "team", argument, "topic");
            case "request" -> topics.withProperty("request", request.namespace() + " " + request.mode() + " "
                    + Objects.requireNonNullElse(request.role(), "missing"));
            default -> throw new IllegalStateException("thrown on purpose");
        };
    }

    /** Returns an equal set, and so tests iteration. */
    private static TopicSet byName(TopicSet set, Topics topics) {
        List<String> names = new ArrayList<>();
        set.forEach(names::add);
        return topics.named(names);
    }
}
