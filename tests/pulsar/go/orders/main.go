// Command orders publishes and consumes orders with the stock Go client, in batches that LZ4 compresses.
//
// Usage: orders [-type TYPE] [-queue SIZE] COMMAND URL TOPIC COUNT ARGUMENT. It prints the seconds that the command took.
//
//	publish  Publishes COUNT orders. ARGUMENT is json, avro or protobuf. Every tenth passes, including the last.
//	all      Consumes COUNT orders from the earliest, on the subscription ARGUMENT.
//	passed   The same, and checks that the subscription is filtered.
//	parse    Like all, but decodes two fields of each order and filters for itself.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/apache/pulsar-client-go/pulsar"
	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"
)

// distinctOrders is a multiple of ten, and far more than a batch holds.
const distinctOrders = 10_000

var (
	subscriptionType = flag.String("type", "Exclusive", "the type of the subscription")
	queueSize        = flag.Int("queue", 1000, "the size of the receiver queue")
)

var subscriptionTypes = map[string]pulsar.SubscriptionType{
	"Exclusive": pulsar.Exclusive, "Failover": pulsar.Failover, "Shared": pulsar.Shared, "Key_Shared": pulsar.KeyShared,
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func publish(client pulsar.Client, topic string, count int, format string) {
	schema, encode := encoder(format)
	random, messages := rand.New(rand.NewPCG(1, 1)), make([]pulsar.ProducerMessage, distinctOrders)
	for number := range messages {
		value := newOrder(number, random)
		properties := map[string]string{"region": value.Region, "priority": strconv.Itoa(value.Priority)}
		messages[number] = pulsar.ProducerMessage{Payload: encode(value), Properties: properties}
	}
	producer := must(client.CreateProducer(pulsar.ProducerOptions{Topic: topic, Schema: schema, CompressionType: pulsar.LZ4}))
	defer producer.Close()
	for left := count - 1; left >= 0; left-- {
		message := messages[left%distinctOrders]
		producer.SendAsync(context.Background(), &message, func(_ pulsar.MessageID, _ *pulsar.ProducerMessage, err error) {
			check(err)
		})
	}
	check(producer.Flush())
}

func consume(client pulsar.Client, command string, topic string, count int, subscription string) {
	kind, isKnown := subscriptionTypes[*subscriptionType]
	if !isKnown {
		log.Fatalf("unknown subscription type %s", *subscriptionType)
	}
	consumer := must(client.Subscribe(pulsar.ConsumerOptions{
		Topic: topic, SubscriptionName: subscription, SubscriptionInitialPosition: pulsar.SubscriptionPositionEarliest,
		Type: kind, ReceiverQueueSize: *queueSize,
	}))
	defer consumer.Close()
	passed := 0
	for range count {
		message := must(consumer.Receive(context.Background()))
		switch command {
		case "passed":
			if message.Properties()["priority"] != "7" {
				log.Fatal("the subscription is not filtered")
			}
		case "parse":
			var value tested
			check(json.Unmarshal(message.Payload(), &value))
			if value.passes() {
				passed++
			}
		}
		check(consumer.Ack(message))
	}
	if command == "parse" && passed != count/10 {
		log.Fatalf("%d of %d orders passed", passed, count)
	}
}

func main() {
	flag.Parse()
	if flag.NArg() != 5 {
		log.Fatal("usage: orders [-type TYPE] [-queue SIZE] COMMAND URL TOPIC COUNT ARGUMENT")
	}
	command, topic, count := flag.Arg(0), flag.Arg(2), must(strconv.Atoi(flag.Arg(3)))
	client := must(pulsar.NewClient(pulsar.ClientOptions{URL: flag.Arg(1), Logger: pulsarlog.DefaultNopLogger()}))
	defer client.Close()
	start := time.Now()
	if command == "publish" {
		publish(client, topic, count, flag.Arg(4))
	} else {
		consume(client, command, topic, count, flag.Arg(4))
	}
	fmt.Println(time.Since(start).Seconds())
}
