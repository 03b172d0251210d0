package weir.runtime;

import com.alibaba.rocketmq.common.filter.FilterContext;
import com.alibaba.rocketmq.common.filter.MessageFilter;
import com.alibaba.rocketmq.common.message.MessageExt;
import weir.Verdict;

/** Runs a filter for RocketMQ 3. */
final class Rocketmq3Adapter {
    private Rocketmq3Adapter() {
    }

    static String start(MessageFilter filter) {
        return FilterExports.start(() ->
                Verdict.acceptIf(filter.match(new MessageExt(Current.MESSAGE), new FilterContext(Current.MESSAGE))));
    }
}
