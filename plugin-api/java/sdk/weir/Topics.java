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
}
