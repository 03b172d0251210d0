package weir;

/**
 * Decides which messages a subscription receives.
 *
 * <p>The class needs a constructor without parameters, or one that takes its configuration as a record.
 */
public interface Filter {
    /**
     * Returns the verdict on a message, which is readable only during this call.
     *
     * @throws Exception to fail the message, which then follows the binding's failure policy
     */
    Verdict evaluate(Message message) throws Exception;

    /**
     * Returns whether this configuration needs a field. weir asks once for each field that the code can read.
     *
     * <p>Override it if only some configurations read a field that changes how weir evaluates messages, such as
     * {@link Field#DECODED_PAYLOAD}. Reading a field that was declined fails the message. Each of the three fields for
     * properties also stands for the single properties of its kind.
     */
    default boolean reads(Field field) {
        return true;
    }
}
