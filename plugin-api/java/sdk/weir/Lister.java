package weir;

/**
 * Decides which topics a client sees in a listing.
 *
 * <p>The class needs a constructor without parameters, or one that takes its configuration as a record.
 */
public interface Lister {
    /**
     * Returns the topics that the client may see.
     *
     * @throws Exception to give the client an error instead of a list
     */
    TopicSet list(Request request, Topics topics) throws Exception;
}
