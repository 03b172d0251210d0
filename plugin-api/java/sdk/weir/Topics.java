package weir;

import java.util.Collection;

/** Selects among the topics in the namespace and mode of a request. A set is valid only during its request. */
public interface Topics {
    /** Returns all topics. */
    TopicSet all();

    /** Returns the topics whose property {@code key} equals {@code value}. */
    TopicSet withProperty(String key, String value);

    /**
     * Returns the topics whose entire name, without the domain, matches a regular expression.
     *
     * @throws IllegalArgumentException if the pattern is invalid
     */
    TopicSet matching(String pattern);

    /**
     * Returns the topics with these full names.
     *
     * @throws IllegalArgumentException if a name is invalid
     */
    TopicSet named(Collection<String> names);

    /**
     * Returns the existing topics named in {@code topicColumn} of the rows that have {@code value} in {@code column}.
     * A name without a slash is in the requested namespace. The table is not scanned.
     *
     * @throws IllegalArgumentException if the table lacks a column
     */
    default TopicSet inTable(Table table, String column, String value, String topicColumn) {
        throw new UnsupportedOperationException("these topics have no lookup tables");
    }
}
