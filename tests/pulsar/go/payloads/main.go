// Command payloads runs the stock Go client's rows of the payload test. tests/python/suites/payload_filters.py
// describes the output.
//
// Usage: payloads URL TOPIC-PREFIX DIRECTORY [ROW...], where the directory has the descriptor sets and sample orders.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/apache/pulsar-client-go/pulsar"
	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"
	"google.golang.org/protobuf/encoding/protojson"
)

const timeout = 2 * time.Minute

// A row is one topic: what producers write to it, and conditions on the values of type T that a consumer decodes.
type row[T any] struct {
	name string
	// older is written before values.
	older []writer
	// schema is that of values, and of the consumer.
	schema pulsar.Schema
	values []any
	// decode replaces the decoding into a T.
	decode     func(pulsar.Message) T
	conditions []condition[T]
	// shown returns what a peek must show for a decoded value. If it is nil, that is not compared.
	shown func(T) any
	// undecodable is the reason with which the filters must fail, if weir cannot know how to decode the topic.
	undecodable string
}

type writer struct {
	schema pulsar.Schema
	values []any
}

// A condition is written in CEL and in Go.
type condition[T any] struct {
	filter  string
	matches func(T) bool
}

type runner interface {
	run(client pulsar.Client, prefix string) object
	isIn(names []string) bool
}

type object = map[string]any

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// send publishes the values, numbered from first, and then possibly the end marker. Without batching, a client
// before 0.22 sends no schema version.
func (w writer) send(client pulsar.Client, topic string, isBatched bool, first int, isLast bool) {
	producer := must(client.CreateProducer(pulsar.ProducerOptions{
		Topic: topic, Schema: w.schema, DisableBatching: !isBatched, BatchingMaxPublishDelay: time.Hour,
	}))
	defer producer.Close()
	send := func(number string, value any) {
		message := &pulsar.ProducerMessage{Value: value, Properties: map[string]string{"n": number}}
		if payload, isBytes := value.([]byte); isBytes {
			message.Value, message.Payload = nil, payload
		}
		producer.SendAsync(context.Background(), message, func(_ pulsar.MessageID, _ *pulsar.ProducerMessage, err error) {
			check(err)
		})
	}
	for index, value := range w.values {
		send(strconv.Itoa(first+index), value)
	}
	check(producer.FlushWithCtx(context.Background()))
	if isLast {
		send("end", w.values[0])
		check(producer.FlushWithCtx(context.Background()))
	}
}

func (r row[T]) read(client pulsar.Client, topic string, count int) (values []T, messages []object) {
	consumer := must(client.Subscribe(pulsar.ConsumerOptions{
		Topic: topic, SubscriptionName: "typed", Schema: r.schema,
		SubscriptionInitialPosition: pulsar.SubscriptionPositionEarliest,
	}))
	defer consumer.Close()
	limited, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for range count {
		message := must(consumer.Receive(limited))
		var value T
		if r.decode != nil {
			value = r.decode(message)
		} else if err := message.GetSchemaValue(&value); err != nil {
			log.Fatalf("cannot decode message %s of %s: %v", message.Properties()["n"], topic, err)
		}
		fields := object{"n": message.Properties()["n"]}
		if r.undecodable != "" {
			fields["undecodable"] = r.undecodable
		} else if r.shown != nil {
			fields["decoded-payload"] = r.shown(value)
		} else if decoded, isProtobuf := any(value).(dynamic); isProtobuf {
			fields["value"] = json.RawMessage(must(protojson.Marshal(decoded)))
		}
		values, messages = append(values, value), append(messages, fields)
	}
	return values, messages
}

func (r row[T]) isIn(names []string) bool {
	return len(names) == 0 || slices.Contains(names, r.name)
}

// run writes and reads the topic, and returns the row's line of output.
func (r row[T]) run(client pulsar.Client, prefix string) object {
	topic, count := prefix+r.name, 0
	for index, w := range append(r.older, writer{r.schema, r.values}) {
		for _, isBatched := range []bool{false, true} {
			w.send(client, topic, isBatched, count, isBatched && index == len(r.older))
			count += len(w.values)
		}
	}
	values, messages := r.read(client, topic, count)
	var conditions []object
	for _, condition := range r.conditions {
		if os.Getenv("PAYLOADS_WITHOUT_CONDITIONS") != "" {
			break
		}
		if r.undecodable != "" {
			conditions = append(conditions, object{"filter": condition.filter, "failure": r.undecodable})
			continue
		}
		var matches []bool
		for _, value := range values {
			matches = append(matches, condition.matches(value))
		}
		conditions = append(conditions, object{"filter": condition.filter, "matches": matches})
	}
	return object{"topic": topic, "evolves": len(r.older) > 0, "messages": messages, "conditions": conditions}
}

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: payloads URL TOPIC-PREFIX DIRECTORY [ROW...]")
	}
	client := must(pulsar.NewClient(pulsar.ClientOptions{
		URL: os.Args[1], OperationTimeout: timeout, Logger: pulsarlog.DefaultNopLogger(),
	}))
	defer client.Close()
	var running sync.WaitGroup
	for _, r := range rows(os.Args[3]) {
		if !r.isIn(os.Args[4:]) {
			continue
		}
		running.Add(1)
		go func() {
			defer running.Done()
			fmt.Println(string(must(json.Marshal(r.run(client, os.Args[2])))))
		}()
	}
	running.Wait()
}
