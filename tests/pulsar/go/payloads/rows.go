package main

import (
	"bytes"
	"math"
	"math/big"
	"slices"
	"time"

	"github.com/apache/pulsar-client-go/pulsar"
)

var noon = time.Date(2025, 6, 1, 12, 0, 0, 0, time.UTC)

func rows(directory string) []runner {
	return slices.Concat(recordRows(), protobufRows(directory), primitiveRows())
}

func itself[T any](value T) any {
	return value
}

const orderDefinition = `{"type": "record", "name": "Order", "fields": [
	{"name": "amount", "type": "int"},
	{"name": "serial", "type": "long"},
	{"name": "ratio", "type": "double"},
	{"name": "weight", "type": "float"},
	{"name": "note", "type": ["null", "string"], "default": null},
	{"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["NEW", "PAID"]}},
	{"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}},
	{"name": "tags", "type": {"type": "array", "items": "string"}},
	{"name": "counts", "type": {"type": "map", "values": "long"}},
	{"name": "token", "type": "bytes"}]}`

type order struct {
	Amount int              `avro:"amount" json:"amount"`
	Serial int64            `avro:"serial" json:"serial"`
	Ratio  float64          `avro:"ratio" json:"ratio"`
	Weight float32          `avro:"weight" json:"weight"`
	Note   *string          `avro:"note" json:"note,omitempty"`
	Status string           `avro:"status" json:"status"`
	At     time.Time        `avro:"at" json:"at"`
	Tags   []string         `avro:"tags" json:"tags"`
	Counts map[string]int64 `avro:"counts" json:"counts"`
	Token  []byte           `avro:"token" json:"token"`
}

func orders(name string, schema pulsar.Schema) row[order] {
	note, paris := "<zoë>", time.FixedZone("", 2*60*60)
	return row[order]{
		name: name, schema: schema, shown: itself[order],
		values: []any{
			order{8, 9007199254740993, 5, 0.1, &note, "PAID", noon.Add(time.Microsecond).In(paris), []string{"a", "b"},
				map[string]int64{"x": 3}, []byte{255, 0}},
			order{-3, 9007199254740992, 1e21, 2, nil, "NEW", noon.In(paris), []string{"b"}, map[string]int64{"y": 0}, []byte{1}},
			// Its time is Go's zero value, in the year 1.
			order{Status: "NEW", Tags: []string{}, Counts: map[string]int64{}, Token: []byte{}},
		},
		conditions: []condition[order]{
			{"payload.amount > 7 && payload.status == 'PAID'", func(it order) bool { return it.Amount > 7 && it.Status == "PAID" }},
			{"payload.serial == 9007199254740993", func(it order) bool { return it.Serial == 9007199254740993 }},
			{"payload.ratio / 2 == 2.5", func(it order) bool { return it.Ratio/2 == 2.5 }},
			{"payload.weight == 0.1", func(it order) bool { return it.Weight == 0.1 }},
			{"payload.note == '<zoë>'", func(it order) bool { return it.Note != nil && *it.Note == "<zoë>" }},
			{"payload.at > timestamp('2025-06-01T12:00:00Z')", func(it order) bool { return it.At.After(noon) }},
			{"payload.at == timestamp('2025-06-01T12:00:00Z')", func(it order) bool { return it.At.Equal(noon) }},
			{"'b' in payload.tags && !('x' in payload.counts)", func(it order) bool {
				_, hasX := it.Counts["x"]
				return slices.Contains(it.Tags, "b") && !hasX
			}},
			{`payload.token == b'\xff\x00'`, func(it order) bool { return bytes.Equal(it.Token, []byte{255, 0}) }},
		},
	}
}

const logicalDefinition = `{"type": "record", "name": "Logical", "fields": [
	{"name": "day", "type": {"type": "int", "logicalType": "date"}},
	{"name": "time", "type": {"type": "int", "logicalType": "time-millis"}},
	{"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}]}`

type logical struct {
	Day   time.Time     `avro:"day"`
	Time  time.Duration `avro:"time"`
	Price *big.Rat      `avro:"price"`
}

const (
	accountFields        = `{"type": "record", "name": "Account", "fields": [{"name": "amount", "type": "int"}`
	oldAccountDefinition = accountFields + `]}`
	// This client's consumer applies no defaults, so only a zero value can agree with it.
	accountDefinition = accountFields + `, {"name": "region", "type": "string", "default": ""}]}`
)

type oldAccount struct {
	Amount int `avro:"amount" json:"amount"`
}

type account struct {
	Amount int    `avro:"amount" json:"amount"`
	Region string `avro:"region" json:"region"`
}

func evolution(name string, older, newer pulsar.Schema) row[account] {
	return row[account]{
		name: name, schema: newer, shown: itself[account],
		older:  []writer{{older, []any{oldAccount{8}, oldAccount{1}}}},
		values: []any{account{9, "eu"}, account{2, ""}},
		conditions: []condition[account]{
			{"payload.amount > 7 && payload.region == ''", func(it account) bool { return it.Amount > 7 && it.Region == "" }},
		},
	}
}

func recordRows() []runner {
	avro := func(definition string) pulsar.Schema { return pulsar.NewAvroSchema(definition, nil) }
	json := func(definition string) pulsar.Schema { return pulsar.NewJSONSchema(definition, nil) }
	midnight := noon.Truncate(24 * time.Hour)
	return []runner{
		orders("avro", avro(orderDefinition)),
		orders("json", json(orderDefinition)),
		row[logical]{
			name: "avro-logical", schema: avro(logicalDefinition),
			values: []any{
				logical{midnight, 1500 * time.Millisecond, big.NewRat(1999, 100)},
				logical{midnight.AddDate(0, 0, 1), time.Second, big.NewRat(-128, 100)},
			},
			conditions: []condition[logical]{
				{"payload.day > timestamp('2025-06-01T12:00:00Z')", func(it logical) bool { return it.Day.After(noon) }},
				{"payload.time == duration('1.5s')", func(it logical) bool { return it.Time == 1500*time.Millisecond }},
				{"payload.price == -1.28", func(it logical) bool { return it.Price.Cmp(big.NewRat(-128, 100)) == 0 }},
			},
		},
		evolution("avro-evolution", avro(oldAccountDefinition), avro(accountDefinition)),
		evolution("json-evolution", json(oldAccountDefinition), json(accountDefinition)),
	}
}

func primitive[T any](name string, schema pulsar.Schema, filter string, matches func(T) bool, values ...T) row[T] {
	r := row[T]{name: name, schema: schema, shown: itself[T], conditions: []condition[T]{{filter, matches}}}
	for _, value := range values {
		r.values = append(r.values, value)
	}
	return r
}

func primitiveRows() []runner {
	unordered := primitive[int64]("int64", pulsar.NewInt64Schema(nil), "payload > 257", nil, 258, 1)
	unordered.undecodable = "byte-order"
	return []runner{
		primitive("int8", pulsar.NewInt8Schema(nil), "payload < 0", func(it int8) bool { return it < 0 }, -128, 0, 127),
		primitive("int16-little-endian", pulsar.NewInt16Schema(nil), "payload == 258 || payload < 0",
			func(it int16) bool { return it == 258 || it < 0 }, 258, 513, -2),
		primitive("int32-little-endian", pulsar.NewInt32Schema(nil), "payload > 257",
			func(it int32) bool { return it > 257 }, 258, 1, math.MinInt32),
		primitive("int64-little-endian", pulsar.NewInt64Schema(nil), "payload == 9223372036854775807",
			func(it int64) bool { return it == math.MaxInt64 }, math.MaxInt64, math.MaxInt64-1, -1),
		unordered,
		primitive("float", pulsar.NewFloatSchema(nil), "payload <= 0.1", func(it float32) bool { return it <= 0.1 }, 0.1, 2.5),
		primitive("double", pulsar.NewDoubleSchema(nil), "payload > 0.3",
			func(it float64) bool { return it > 0.3 }, 0.30000000000000004, 0.3),
		// The string schema decodes into a pointer.
		row[*string]{
			name: "string", schema: pulsar.NewStringSchema(nil), values: []any{"zoë", "42", "apple"}, shown: itself[*string],
			conditions: []condition[*string]{
				{"payload == 'zoë' || payload == '42'", func(it *string) bool { return *it == "zoë" || *it == "42" }},
			},
		},
	}
}
