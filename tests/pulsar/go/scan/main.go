// Command scan publishes unbatched messages with the stock Go client, and then consumes those that pass a filter.
// One in ten has the properties that the benchmarks' filter accepts, including the last.
//
// Usage: scan URL TOPIC MESSAGES. It prints the seconds for publishing and for consuming.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/apache/pulsar-client-go/pulsar"
	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"
)

const payloadBytes = 100

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func subscribe(client pulsar.Client, topic string) pulsar.Consumer {
	consumer, err := client.Subscribe(pulsar.ConsumerOptions{Topic: topic, SubscriptionName: "s"})
	check(err)
	return consumer
}

func publish(client pulsar.Client, topic string, messages int) time.Duration {
	producer, err := client.CreateProducer(pulsar.ProducerOptions{Topic: topic, DisableBatching: true})
	check(err)
	defer producer.Close()
	var pending sync.WaitGroup
	pending.Add(messages)
	start, payload := time.Now(), make([]byte, payloadBytes)
	for left := messages - 1; left >= 0; left-- {
		properties := map[string]string{"region": "eu-west", "priority": "7"}
		if left%10 == 0 {
			properties["region"] = "us-west"
		}
		message := &pulsar.ProducerMessage{Payload: payload, Properties: properties}
		producer.SendAsync(context.Background(), message, func(_ pulsar.MessageID, _ *pulsar.ProducerMessage, err error) {
			check(err)
			pending.Done()
		})
	}
	pending.Wait()
	return time.Since(start)
}

func consume(client pulsar.Client, topic string, messages int) time.Duration {
	start := time.Now()
	consumer := subscribe(client, topic)
	defer consumer.Close()
	for range messages / 10 {
		message, err := consumer.Receive(context.Background())
		check(err)
		if message.Properties()["region"] != "us-west" {
			log.Fatal("the subscription is not filtered")
		}
		check(consumer.Ack(message))
	}
	return time.Since(start)
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: scan URL TOPIC MESSAGES")
	}
	topic := os.Args[2]
	messages, err := strconv.Atoi(os.Args[3])
	check(err)
	client, err := pulsar.NewClient(pulsar.ClientOptions{URL: os.Args[1], Logger: pulsarlog.DefaultNopLogger()})
	check(err)
	defer client.Close()
	// The subscription retains the backlog.
	subscribe(client, topic).Close()
	published := publish(client, topic, messages)
	fmt.Println(published.Seconds(), consume(client, topic, messages).Seconds())
}
