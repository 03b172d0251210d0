package weir

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"
)

// Message is the message that is being evaluated. It is valid until Judge returns.
//
// The bool that a method returns is false if the message lacks the field. Byte slices are shared and must not be
// modified. A method panics if the filter did not declare its field.
type Message struct {
	fields []Field
	row    row
}

// row holds the values of one message. A slot is an index into the declared fields.
type row interface {
	bytes(slot int) ([]byte, bool)
	number(slot int) (int64, bool)
	fetchPayload() ([]byte, error)
}

// PayloadText returns a string of the payload. A null counts as missing.
func (m *Message) PayloadText(path string) (string, bool) { return m.text(PayloadText(path)) }

// PayloadNumber returns an integer of the payload.
func (m *Message) PayloadNumber(path string) (int64, bool) { return m.number(PayloadNumber(path)) }

// PayloadFloat returns a number of the payload.
func (m *Message) PayloadFloat(path string) (float64, bool) {
	bits, ok := m.number(PayloadFloat(path))
	return math.Float64frombits(uint64(bits)), ok
}

// PayloadBool returns a bool of the payload.
func (m *Message) PayloadBool(path string) (value, ok bool) {
	flag, ok := m.number(PayloadBool(path))
	return flag != 0, ok
}

// PayloadValue reads any value of the payload into target, as [Message.DecodedPayload] does.
func (m *Message) PayloadValue(path string, target any) (bool, error) {
	if _, ok := m.bytes(PayloadValue(path)); !ok {
		return false, nil
	}
	return true, m.decoded(PayloadValue(path), target)
}

// Property returns a message property.
func (m *Message) Property(name string) (string, bool) { return m.text(Property(name)) }

// Number returns a message property as an integer. Text that is not a 64-bit decimal integer counts as missing.
func (m *Message) Number(name string) (int64, bool) { return m.number(Number(name)) }

// SubscriptionProperty returns a property of the subscription.
func (m *Message) SubscriptionProperty(name string) (string, bool) {
	return m.text(SubscriptionProperty(name))
}

// ConsumerProperty returns a property of the consumer.
func (m *Message) ConsumerProperty(name string) (string, bool) { return m.text(ConsumerProperty(name)) }

// Key returns the partition key.
func (m *Message) Key() (string, bool) { return m.text(Key) }

// OrderingKey returns the ordering key.
func (m *Message) OrderingKey() ([]byte, bool) { return m.bytes(OrderingKey) }

// Topic returns the full topic name.
func (m *Message) Topic() (string, bool) { return m.text(Topic) }

// Producer returns the producer's name.
func (m *Message) Producer() (string, bool) { return m.text(Producer) }

// PublishTime returns the time at which the message was published.
func (m *Message) PublishTime() (time.Time, bool) { return m.time(PublishTime) }

// EventTime returns the event time, if the producer set one.
func (m *Message) EventTime() (time.Time, bool) { return m.time(EventTime) }

// SequenceID returns the producer's sequence id.
func (m *Message) SequenceID() (int64, bool) { return m.number(SequenceID) }

// Subscription returns the subscription's name.
func (m *Message) Subscription() (string, bool) { return m.text(Subscription) }

// Consumer returns the name of the consumer that would receive the message.
func (m *Message) Consumer() (string, bool) { return m.text(Consumer) }

// Role returns the consumer's authenticated role, which is missing if authentication is off.
func (m *Message) Role() (string, bool) { return m.text(Role) }

// RedeliveryCount returns how often consumers have requested the message again.
func (m *Message) RedeliveryCount() (int64, bool) { return m.number(RedeliveryCount) }

// SchemaType returns the type of the message's schema, such as "AVRO" or "JSON".
func (m *Message) SchemaType() (string, bool) { return m.text(SchemaType) }

// SchemaDefinition returns the definition of the message's schema.
func (m *Message) SchemaDefinition() ([]byte, bool) { return m.bytes(SchemaDefinition) }

// SchemaVersion returns the version of the message's schema within its topic.
func (m *Message) SchemaVersion() (int64, bool) { return m.number(SchemaVersion) }

// Payload returns the decompressed payload. A large one is copied from the host on every call.
func (m *Message) Payload() ([]byte, error) {
	if payload, ok := m.bytes(Payload); ok {
		return payload, nil
	}
	return m.row.fetchPayload()
}

// JSON decodes the payload into target, as [json.Unmarshal] does, except that an interface gets a [json.Number] for an
// integer beyond 2^53.
func (m *Message) JSON(target any) error {
	payload, err := m.Payload()
	if err != nil {
		return err
	}
	if err := unmarshalExact(payload, target); err != nil {
		return Errorf("cannot decode the payload as JSON: %w", err)
	}
	return nil
}

// DecodedPayload is like [Message.JSON], for the JSON that weir decodes the payload to with its schema. A time is
// RFC 3339 text, bytes are base64, an enum is its symbol, and a tombstone is null.
func (m *Message) DecodedPayload(target any) error { return m.decoded(DecodedPayload, target) }

// DecodedKey reads the key of a key/value schema likewise. Any other key is a string, or null.
func (m *Message) DecodedKey(target any) error { return m.decoded(DecodedKey, target) }

func (m *Message) decoded(field Field, target any) error {
	text, _ := m.bytes(field)
	if err := unmarshalExact(text, target); err != nil {
		return Errorf("%s does not fit the filter's type: %w", field.name, err)
	}
	return nil
}

// Properties returns all properties. One that is declared by name is much cheaper.
func (m *Message) Properties() (map[string]string, bool) { return m.all(Properties) }

// SubscriptionProperties returns all properties of the subscription.
func (m *Message) SubscriptionProperties() (map[string]string, bool) {
	return m.all(SubscriptionProperties)
}

// ConsumerProperties returns all properties of the consumer, if there is one.
func (m *Message) ConsumerProperties() (map[string]string, bool) { return m.all(ConsumerProperties) }

// RocketMQMessageID returns the id of a RocketMQ message, as its consumer sees it.
func (m *Message) RocketMQMessageID() (string, bool) { return m.text(RocketMQMessageID) }

// RocketMQQueue returns the number of a RocketMQ message's queue.
func (m *Message) RocketMQQueue() (int64, bool) { return m.number(RocketMQQueue) }

// RocketMQOffset returns the offset of a RocketMQ message in its queue.
func (m *Message) RocketMQOffset() (int64, bool) { return m.number(RocketMQOffset) }

// ReplicatedFrom returns the cluster from which Pulsar has replicated the message.
func (m *Message) ReplicatedFrom() (string, bool) { return m.text(ReplicatedFrom) }

// DeliverAtTime returns the time until which a Pulsar message is delayed, in milliseconds since the Unix epoch.
func (m *Message) DeliverAtTime() (int64, bool) { return m.number(DeliverAtTime) }

func (m *Message) all(field Field) (map[string]string, bool) {
	text, ok := m.bytes(field)
	if !ok {
		return nil, false
	}
	var entries map[string]string
	if err := json.Unmarshal(text, &entries); err != nil {
		panic(field.name + " is not a JSON object of strings")
	}
	return entries, true
}

func (m *Message) slot(field Field) int {
	slot := slices.Index(m.fields, field)
	if slot < 0 {
		panic(fmt.Sprintf("the filter did not declare %v: add it to Reads", field))
	}
	return slot
}

func (m *Message) bytes(field Field) ([]byte, bool) { return m.row.bytes(m.slot(field)) }

func (m *Message) number(field Field) (int64, bool) { return m.row.number(m.slot(field)) }

// text copies the value, so that a string that the filter keeps does not keep a whole batch alive.
func (m *Message) text(field Field) (string, bool) {
	value, ok := m.bytes(field)
	return string(value), ok
}

func (m *Message) time(field Field) (time.Time, bool) {
	millis, ok := m.number(field)
	if !ok {
		return time.Time{}, false
	}
	return time.UnixMilli(millis).UTC(), true
}
