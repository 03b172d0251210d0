package weir.runtime;

/**
 * The parameter of the stand-ins' constructors.
 *
 * <p>It keeps their signatures apart from the real ones, so that code which creates a message does not build.
 */
public interface Current {
    /** The message that is being evaluated. Only the type matters. */
    Current MESSAGE = null;
}
