package weir

import (
	"cmp"
	"fmt"
)

// Field names something that a filter reads. Each field has a method of the same name on [Message].
type Field struct {
	kind *fieldKind
	name string
}

// fieldKind is compared by address, which keeps the lookup of a field cheap.
type fieldKind struct {
	// identifier declares the field in Go, and key declares it in the contract.
	identifier, key string
	// as is its type in the contract, if it needs one.
	as string
	// marks is set in the result of [Field.Optional], and is the kind without the mark.
	marks *fieldKind
}

const (
	fixedKey = "field"
	pathKey  = "payload"
)

var (
	property             = &fieldKind{identifier: "Property", key: "property"}
	number               = &fieldKind{identifier: "Number", key: "property", as: "i64"}
	subscriptionProperty = &fieldKind{identifier: "SubscriptionProperty", key: "subscription-property"}
	consumerProperty     = &fieldKind{identifier: "ConsumerProperty", key: "consumer-property"}

	payloadText   = &fieldKind{identifier: "PayloadText", key: pathKey, as: "text"}
	payloadNumber = &fieldKind{identifier: "PayloadNumber", key: pathKey, as: "i64"}
	payloadFloat  = &fieldKind{identifier: "PayloadFloat", key: pathKey, as: "f64"}
	payloadBool   = &fieldKind{identifier: "PayloadBool", key: pathKey, as: "bool"}
	payloadValue  = &fieldKind{identifier: "PayloadValue", key: pathKey, as: "json"}
)

// The fields with a fixed name.
var (
	Key              = fixed("Key", "key")
	OrderingKey      = fixed("OrderingKey", "ordering-key")
	Topic            = fixed("Topic", "topic")
	Producer         = fixed("Producer", "producer")
	PublishTime      = fixed("PublishTime", "publish-time")
	EventTime        = fixed("EventTime", "event-time")
	SequenceID       = fixed("SequenceID", "sequence-id")
	Payload          = fixed("Payload", "payload")
	Subscription     = fixed("Subscription", "subscription")
	Consumer         = fixed("Consumer", "consumer")
	Role             = fixed("Role", "role")
	RedeliveryCount  = fixed("RedeliveryCount", "redelivery-count")
	SchemaType       = fixed("SchemaType", "schema-type")
	SchemaDefinition = fixed("SchemaDefinition", "schema-definition")
	SchemaVersion    = fixed("SchemaVersion", "schema-version")
	DecodedPayload   = fixed("DecodedPayload", "decoded-payload")
	DecodedKey       = fixed("DecodedKey", "decoded-key")

	Properties             = fixed("Properties", "properties")
	SubscriptionProperties = fixed("SubscriptionProperties", "subscription-properties")
	ConsumerProperties     = fixed("ConsumerProperties", "consumer-properties")

	RocketMQMessageID = fixed("RocketMQMessageID", "rocketmq-message-id")
	RocketMQQueue     = fixed("RocketMQQueue", "rocketmq-queue")
	RocketMQOffset    = fixed("RocketMQOffset", "rocketmq-offset")

	ReplicatedFrom = fixed("ReplicatedFrom", "replicated-from")
	DeliverAtTime  = fixed("DeliverAtTime", "deliver-at-time")
)

func fixed(identifier, name string) Field {
	return Field{&fieldKind{identifier: identifier, key: fixedKey}, name}
}

// PayloadText is a string in the payload, by a path such as "customer.tier". weir decodes it from JSON, Avro or
// Protobuf. A message that has another type there fails, and does not reach the filter.
func PayloadText(path string) Field { return Field{payloadText, path} }

// PayloadNumber is like [PayloadText], for an integer.
func PayloadNumber(path string) Field { return Field{payloadNumber, path} }

// PayloadFloat is like [PayloadText], for any number.
func PayloadFloat(path string) Field { return Field{payloadFloat, path} }

// PayloadBool is like [PayloadText], for a bool.
func PayloadBool(path string) Field { return Field{payloadBool, path} }

// PayloadValue is like [PayloadText], for any value, such as a list.
func PayloadValue(path string) Field { return Field{payloadValue, path} }

// Optional marks a path that a message's schema may lack. Without the mark, such a message fails.
func (f Field) Optional() Field {
	kind := *f.kind
	kind.marks = f.unmarked().kind
	return Field{&kind, f.name}
}

// unmarked returns the field that the methods of [Message] look for.
func (f Field) unmarked() Field { return Field{cmp.Or(f.kind.marks, f.kind), f.name} }

// Property is a message property, as text.
func Property(name string) Field { return Field{property, name} }

// Number is a message property, as an integer.
func Number(name string) Field { return Field{number, name} }

// SubscriptionProperty is a property of the subscription.
func SubscriptionProperty(name string) Field { return Field{subscriptionProperty, name} }

// ConsumerProperty is a property of the consumer.
func ConsumerProperty(name string) Field { return Field{consumerProperty, name} }

// String returns the Go expression that declares the field.
func (f Field) String() string {
	if f.kind.key == fixedKey {
		return "weir." + f.kind.identifier
	}
	return fmt.Sprintf("weir.%s(%q)", f.kind.identifier, f.name)
}

// declaration returns the field as the contract spells it.
func (f Field) declaration(isRequired bool) map[string]any {
	declaration := map[string]any{f.kind.key: f.name}
	if f.kind.as != "" {
		declaration["as"] = f.kind.as
	}
	if isRequired {
		declaration["required"] = true
	}
	return declaration
}
