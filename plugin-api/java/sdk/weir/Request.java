package weir;

import java.util.Map;

/**
 * A client's request for a list of topics.
 *
 * @param namespace {@code tenant/namespace}
 * @param mode the kinds of topic that the client asked for
 * @param properties the properties that the client sent
 * @param role the client's authenticated role, or null if authentication is off
 */
public record Request(String namespace, Mode mode, Map<String, String> properties, String role) {
    /** The kinds of topic in a listing. */
    public enum Mode {
        PERSISTENT,
        NON_PERSISTENT,
        ALL
    }
}
