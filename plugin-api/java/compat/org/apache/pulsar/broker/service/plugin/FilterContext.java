package org.apache.pulsar.broker.service.plugin;

import org.apache.pulsar.broker.service.Consumer;
import org.apache.pulsar.broker.service.Subscription;
import org.apache.pulsar.broker.service.nonpersistent.NonPersistentSubscription;
import org.apache.pulsar.broker.service.persistent.PersistentSubscription;
import org.apache.pulsar.common.api.proto.MessageMetadata;
import weir.Field;
import weir.runtime.Current;
import weir.runtime.View;

/** weir's stand-in for Pulsar's class. Each call returns a new view of the current message. */
public final class FilterContext {
    public FilterContext(Current current) {
    }

    public MessageMetadata getMsgMetadata() {
        return new MessageMetadata(Current.MESSAGE);
    }

    public Subscription getSubscription() {
        return View.currentText(Field.TOPIC).startsWith("non-persistent://")
                ? new NonPersistentSubscription(Current.MESSAGE) : new PersistentSubscription(Current.MESSAGE);
    }

    /** Returns null if no consumer is involved, as in a backlog analysis. */
    public Consumer getConsumer() {
        return View.currentText(Field.CONSUMER) == null ? null : new Consumer(Current.MESSAGE);
    }
}
