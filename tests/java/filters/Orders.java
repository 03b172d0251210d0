package shop;

import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONException;
import com.alibaba.fastjson.JSONObject;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.util.regex.Pattern;
import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Accepts large orders from some regions. RocketMQ's own filter server also runs it. */
public class Orders implements MessageFilter {
    private static final Logger LOG = LoggerFactory.getLogger(Orders.class);
    private static final Pattern REGION = Pattern.compile("(?i)(eu|us)-\\w+");
    private static final BigDecimal MINIMUM = new BigDecimal("100");

    @Override
    public boolean match(MessageExt message, FilterContext context) {
        String region = message.getUserProperty("region");
        if (!"order".equals(message.getTags()) || region == null || !REGION.matcher(region.trim()).matches()) {
            return false;
        }
        try {
            JSONObject order = JSON.parseObject(new String(message.getBody(), StandardCharsets.UTF_8));
            BigDecimal total = order.getBigDecimal("total");
            return total != null && total.compareTo(MINIMUM) >= 0 && !order.getBooleanValue("test")
                    && context.getConsumerGroup().startsWith("billing");
        } catch (JSONException | NumberFormatException e) {
            LOG.warn("unreadable order {}", message.getMsgId());
            return false;
        }
    }
}
