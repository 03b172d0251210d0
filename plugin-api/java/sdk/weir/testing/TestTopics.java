package weir.testing;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.function.BiConsumer;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import weir.Table;
import weir.TopicSet;
import weir.Topics;

/** Sets of topics in memory. {@code topics} maps full names to properties. */
record TestTopics(Map<String, Map<String, String>> topics) implements Topics {
    @Override
    public TopicSet all() {
        return named(topics.keySet());
    }

    @Override
    public TopicSet withProperty(String key, String value) {
        return where(name -> value.equals(topics.get(name).get(key)));
    }

    @Override
    public TopicSet matching(String pattern) {
        Predicate<String> matches = Pattern.compile(pattern).asMatchPredicate();
        return where(name -> matches.test(name.substring(name.indexOf("://") + "://".length())));
    }

    @Override
    public TopicSet named(Collection<String> names) {
        return new Names(new TreeSet<>(names));
    }

    @Override
    public TopicSet inTable(Table table, String column, String value, String topicColumn) {
        List<String> named = TestTable.named(table.name()).matches(column, value, topicColumn);
        return where(name -> named.stream().anyMatch(cell -> name.equals(cell) || name.endsWith("/" + cell)));
    }

    private TopicSet where(Predicate<String> condition) {
        return named(topics.keySet().stream().filter(condition).toList());
    }

    private record Names(SortedSet<String> sorted) implements TopicSet {
        @Override
        public TopicSet union(TopicSet other) {
            return combine(other, SortedSet::addAll);
        }

        @Override
        public TopicSet intersect(TopicSet other) {
            return combine(other, SortedSet::retainAll);
        }

        @Override
        public TopicSet without(TopicSet other) {
            return combine(other, SortedSet::removeAll);
        }

        @Override
        public List<String> names(int start, int limit) {
            return sorted.stream().skip(start).limit(limit).toList();
        }

        private TopicSet combine(TopicSet other, BiConsumer<SortedSet<String>, SortedSet<String>> operation) {
            SortedSet<String> result = new TreeSet<>(sorted);
            operation.accept(result, ((Names) other).sorted);
            return new Names(result);
        }
    }
}
