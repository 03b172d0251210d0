import org.apache.commons.lang3.SerializationUtils;
import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;

/** Needs what TeaVM lacks, directly and through a library. Its initializer must not run in the compiler. */
public class Unavailable implements MessageFilter {
    static {
        Runtime.getRuntime().halt(3);
    }

    @Override
    public boolean match(MessageExt message, FilterContext context) {
        if (message.getTags() == null) {
            return new ProcessBuilder().command().isEmpty();
        }
        return SerializationUtils.deserialize(message.getBody()) != null;
    }
}
