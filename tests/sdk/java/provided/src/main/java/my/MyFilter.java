package my;

import com.google.gson.JsonParser;
import org.apache.bookkeeper.mledger.Entry;
import org.apache.commons.lang3.StringUtils;
import org.apache.pulsar.broker.service.plugin.EntryFilter;
import org.apache.pulsar.broker.service.plugin.FilterContext;
import org.apache.pulsar.common.api.proto.MessageMetadata;
import shop.Rules;

/** Accepts what is replicated from the west or delayed, or has a first property that asks for it in JSON. */
public class MyFilter implements EntryFilter {
    @Override
    public FilterResult filterEntry(Entry entry, FilterContext context) {
        MessageMetadata about = context.getMsgMetadata();
        if (about.hasMarkerType() || about.hasNumMessagesInBatch() || about.getNumMessagesInBatch() != 1) {
            return FilterResult.ACCEPT;
        }
        String first = about.getPropertiesCount() > 0 ? about.getPropertyAt(0).getValue() : "";
        boolean passes = about.hasReplicatedFrom() && Rules.isWest(about.getReplicatedFrom())
                || about.hasDeliverAtTime() && about.getDeliverAtTime() > 1_700_000_000_000L
                || StringUtils.isNotBlank(first) && Rules.hasRequest(first)
                && JsonParser.parseString(first).getAsJsonObject().get("pass").getAsBoolean();
        return passes ? FilterResult.ACCEPT : FilterResult.REJECT;
    }

    @Override
    public void close() {
    }
}
