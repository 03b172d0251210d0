package my;

import weir.Extension;
import weir.Lister;
import weir.Request;
import weir.TopicSet;
import weir.Topics;

/** Shows a client the topics of its team, and those for all teams. */
@Extension(name = "{{class}}", version = "0.1.0")
public final class MyLister implements Lister {
    @Override
    public TopicSet list(Request request, Topics topics) {
        TopicSet shared = topics.withProperty("team", "all");
        String team = request.properties().get("team");
        return team == null ? shared : shared.union(topics.withProperty("team", team));
    }
}
