package weir.runtime;

import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;
import weir.Verdict;

/** Runs a RocketMQ filter. */
final class RocketmqAdapter {
    private RocketmqAdapter() {
    }

    static String start(MessageFilter filter) {
        return FilterExports.start(() ->
                Verdict.acceptIf(filter.match(new MessageExt(Current.MESSAGE), new FilterContext(Current.MESSAGE))));
    }
}
