package org.apache.bookkeeper.mledger;

import org.apache.pulsar.common.api.proto.MessageMetadata;

/** weir's stand-in for Pulsar's interface. weir evaluates single messages, so an entry's bytes are not available. */
public interface Entry {
    MessageMetadata getMessageMetadata();
}
