package weir;

/** A part of a message or of its delivery. {@link Message} has a method for each. */
public enum Field {
    PROPERTIES,
    SUBSCRIPTION_PROPERTIES,
    CONSUMER_PROPERTIES,
    KEY,
    ORDERING_KEY,
    TOPIC,
    PRODUCER,
    PUBLISH_TIME,
    EVENT_TIME,
    SEQUENCE_ID,
    PAYLOAD,
    DECODED_PAYLOAD,
    DECODED_KEY,
    SCHEMA_TYPE,
    SCHEMA_DEFINITION,
    SCHEMA_VERSION,
    SUBSCRIPTION,
    CONSUMER,
    ROLE,
    REDELIVERY_COUNT,
    ROCKETMQ_MESSAGE_ID,
    ROCKETMQ_QUEUE,
    ROCKETMQ_OFFSET
}
