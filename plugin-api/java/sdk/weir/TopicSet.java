package weir;

import java.util.Iterator;
import java.util.List;

/** An immutable set of topics. weir computes with sets without listing their names, so prefer that to iterating. */
public interface TopicSet extends Iterable<String> {
    /** Returns the topics that are in either set. */
    TopicSet union(TopicSet other);

    /** Returns the topics that are in both sets. */
    TopicSet intersect(TopicSet other);

    /** Returns the topics that are in this set, but not in the other. */
    TopicSet without(TopicSet other);

    /** Returns up to {@code limit} full names in order, from the index {@code start}. */
    List<String> names(int start, int limit);

    /** Iterates over the full names, in order. */
    @Override
    default Iterator<String> iterator() {
        return new NameIterator(this);
    }
}
