package main

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/apache/pulsar-client-go/pulsar"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// Messages are dynamic, so that the package needs no generated code.
type dynamic = *dynamicpb.Message

// A version is one definition of shop.Order, with its sample orders.
type version struct {
	descriptor protoreflect.MessageDescriptor
	orders     []any
}

func loadVersion(path string) version {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile(path+".binpb")), &set))
	found := must(must(protodesc.NewFiles(&set)).FindDescriptorByName("shop.Order"))
	v := version{descriptor: found.(protoreflect.MessageDescriptor)}
	for line := range strings.Lines(string(must(os.ReadFile(path + ".txt")))) {
		order := dynamicpb.NewMessage(v.descriptor)
		check(prototext.Unmarshal([]byte(line), order))
		v.orders = append(v.orders, order)
	}
	return v
}

func (v version) nativeSchema() pulsar.Schema {
	return pulsar.NewProtoNativeSchemaWithMessage(dynamicpb.NewMessage(v.descriptor), nil)
}

func (v version) row(name string, schema pulsar.Schema, conditions ...condition[dynamic]) row[dynamic] {
	decode := func(message pulsar.Message) dynamic {
		order := dynamicpb.NewMessage(v.descriptor)
		if schema == nil {
			check(proto.Unmarshal(message.Payload(), order))
		} else {
			check(message.GetSchemaValue(order))
		}
		return order
	}
	return row[dynamic]{name: name, schema: schema, values: v.orders, decode: decode, conditions: conditions}
}

// get returns the field at a path, as generated getters do.
func get(order dynamic, path ...protoreflect.Name) protoreflect.Value {
	value := protoreflect.ValueOfMessage(order)
	for _, name := range path {
		value = value.Message().Get(value.Message().Descriptor().Fields().ByName(name))
	}
	return value
}

func protobufRows(directory string) []runner {
	v1, v2 := loadVersion(filepath.Join(directory, "v1")), loadVersion(filepath.Join(directory, "v2"))
	defaults := condition[dynamic]{"payload.amount == 0 && payload.status == 0", func(it dynamic) bool {
		return get(it, "amount").Int() == 0 && get(it, "status").Enum() == 0
	}}
	imported := condition[dynamic]{"payload.total.cents == -250", func(it dynamic) bool {
		return get(it, "total", "cents").Int() == -250
	}}
	placed := condition[dynamic]{"payload.placed > timestamp('2025-06-01T12:00:00Z')", func(it dynamic) bool {
		return time.Unix(get(it, "placed", "seconds").Int(), get(it, "placed", "nanos").Int()).After(noon)
	}}
	evolved := v2.row("protobuf-native-evolution", v2.nativeSchema(), placed,
		condition[dynamic]{"payload.buyer == 'ann' && payload.region == ''", func(it dynamic) bool {
			return get(it, "buyer").String() == "ann" && get(it, "region").String() == ""
		}})
	evolved.older = []writer{{v1.nativeSchema(), v1.orders}}
	// This client registers whichever Avro definition it is given.
	unrelated := pulsar.NewProtoSchema(oldAccountDefinition, nil)
	undescribed := v1.row("protobuf", unrelated, defaults)
	undescribed.undecodable = "descriptor-set"
	schemaless := v1.row("schemaless-described", nil, defaults, imported)
	schemaless.values = nil
	for _, order := range v1.orders {
		schemaless.values = append(schemaless.values, must(proto.Marshal(order.(dynamic))))
	}
	return []runner{
		v1.row("protobuf-native", v1.nativeSchema(), defaults, imported, placed),
		v1.row("protobuf-described", unrelated, defaults, imported),
		evolved, undescribed, schemaless,
	}
}
