package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"

	"github.com/apache/pulsar-client-go/pulsar"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type customer struct {
	Name   string `json:"name" avro:"name"`
	Email  string `json:"email" avro:"email"`
	Street string `json:"street" avro:"street"`
	City   string `json:"city" avro:"city"`
}

type item struct {
	SKU      string  `json:"sku" avro:"sku"`
	Title    string  `json:"title" avro:"title"`
	Quantity int     `json:"quantity" avro:"quantity"`
	Price    float64 `json:"price" avro:"price"`
}

// order takes about 600 bytes as JSON.
type order struct {
	ID       string   `json:"id" avro:"id"`
	Created  int64    `json:"created" avro:"created"`
	Region   string   `json:"region" avro:"region"`
	Customer customer `json:"customer" avro:"customer"`
	Items    []item   `json:"items" avro:"items"`
	Priority int      `json:"priority" avro:"priority"`
	Note     string   `json:"note" avro:"note"`
}

const avroDefinition = `{"type": "record", "name": "Order", "fields": [
	{"name": "id", "type": "string"}, {"name": "created", "type": "long"}, {"name": "region", "type": "string"},
	{"name": "customer", "type": {"type": "record", "name": "Customer", "fields": [
		{"name": "name", "type": "string"}, {"name": "email", "type": "string"},
		{"name": "street", "type": "string"}, {"name": "city", "type": "string"}]}},
	{"name": "items", "type": {"type": "array", "items": {"type": "record", "name": "Item", "fields": [
		{"name": "sku", "type": "string"}, {"name": "title", "type": "string"},
		{"name": "quantity", "type": "int"}, {"name": "price", "type": "double"}]}}},
	{"name": "priority", "type": "int"}, {"name": "note", "type": "string"}]}`

const protobufDefinition = `name: "order.proto" syntax: "proto3"
	message_type { name: "Order"
		field { name: "id" number: 1 type: TYPE_STRING } field { name: "created" number: 2 type: TYPE_INT64 }
		field { name: "region" number: 3 type: TYPE_STRING } field { name: "customer" number: 4 type_name: ".Customer" }
		field { name: "items" number: 5 type_name: ".Item" label: LABEL_REPEATED }
		field { name: "priority" number: 6 type: TYPE_INT32 } field { name: "note" number: 7 type: TYPE_STRING } }
	message_type { name: "Customer"
		field { name: "name" number: 1 type: TYPE_STRING } field { name: "email" number: 2 type: TYPE_STRING }
		field { name: "street" number: 3 type: TYPE_STRING } field { name: "city" number: 4 type: TYPE_STRING } }
	message_type { name: "Item"
		field { name: "sku" number: 1 type: TYPE_STRING } field { name: "title" number: 2 type: TYPE_STRING }
		field { name: "quantity" number: 3 type: TYPE_INT32 } field { name: "price" number: 4 type: TYPE_DOUBLE } }`

// tested has the only fields that a consumer needs to filter for itself.
type tested struct {
	Region   string `json:"region"`
	Priority int    `json:"priority"`
}

func (o *tested) passes() bool {
	return o.Region == "us-west" && o.Priority > 5
}

// newOrder returns an order that passes if its number is a multiple of ten. Half of all orders have the region.
func newOrder(number int, random *rand.Rand) order {
	person := random.IntN(1_000_000)
	result := order{
		ID:      fmt.Sprintf("%016x%016x", random.Uint64(), random.Uint64()),
		Created: 1_748_779_200_000 + random.Int64N(86_400_000),
		Region:  []string{"us-west", "eu-west"}[number%2],
		Customer: customer{
			Name:   fmt.Sprintf("Customer %d", person),
			Email:  fmt.Sprintf("customer.%d@example.com", person),
			Street: fmt.Sprintf("%d Harbour Street", random.IntN(2000)),
			City:   []string{"Lisbon", "Seattle", "Rotterdam", "Portland"}[random.IntN(4)],
		},
		Priority: random.IntN(6),
		Note:     "Leave it with a neighbour",
	}
	if number%10 == 0 {
		result.Priority = 7
	}
	for range 5 {
		article := random.IntN(100_000)
		result.Items = append(result.Items, item{
			SKU:      fmt.Sprintf("SKU-%06d", article),
			Title:    fmt.Sprintf("Article no. %d", article),
			Quantity: 1 + random.IntN(5),
			Price:    float64(random.IntN(20_000)) / 100,
		})
	}
	return result
}

// encoder returns the schema of a format, and a function that encodes an order in it.
func encoder(format string) (pulsar.Schema, func(order) []byte) {
	asJSON := func(value order) []byte { return must(json.Marshal(value)) }
	switch format {
	case "avro":
		schema := pulsar.NewAvroSchema(avroDefinition, nil)
		return schema, func(value order) []byte { return must(schema.Encode(value)) }
	case "protobuf":
		var file descriptorpb.FileDescriptorProto
		check(prototext.Unmarshal([]byte(protobufDefinition), &file))
		message := dynamicpb.NewMessage(must(protodesc.NewFile(&file, nil)).Messages().Get(0))
		return pulsar.NewProtoNativeSchemaWithMessage(message, nil), func(value order) []byte {
			check(protojson.Unmarshal(asJSON(value), message))
			return must(proto.MarshalOptions{Deterministic: true}.Marshal(message))
		}
	default:
		return nil, asJSON
	}
}
