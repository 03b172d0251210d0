// The stock Go client, told what to do by lines: `tests/src/stock.rs` says which.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/apache/pulsar-client-go/pulsar"
	"github.com/apache/pulsar-client-go/pulsar/log"
)

// What a line gives: fields by name, and properties, whose names begin with a dot.
type request struct {
	given, properties map[string]string
}

var (
	client    pulsar.Client
	producers = map[string]pulsar.Producer{}
	consumers = map[string]pulsar.Consumer{}
	readers   = map[string]pulsar.Reader{}
	received  = map[string]pulsar.Message{}

	transactionalClient pulsar.Client
	transactions        = map[string]pulsar.Transaction{}

	sending sync.WaitGroup
	failed  = make(chan error, 10_000)
)

var compression = map[string]pulsar.CompressionType{
	"":       pulsar.NoCompression,
	"lz4":    pulsar.LZ4,
	"zlib":   pulsar.ZLib,
	"zstd":   pulsar.ZSTD,
	"snappy": pulsar.SNAPPY,
}

var types = map[string]pulsar.SubscriptionType{
	"":           pulsar.Exclusive,
	"shared":     pulsar.Shared,
	"failover":   pulsar.Failover,
	"key-shared": pulsar.KeyShared,
}

// One name, and another type of its one field.
var schemas = map[string]string{
	"number": `{"type": "record", "name": "Order", "fields": [{"name": "amount", "type": "int"}]}`,
	"text":   `{"type": "record", "name": "Order", "fields": [{"name": "amount", "type": "string"}]}`,
}

var verbs = map[string]func(request) (string, error){
	"produce": produce,
	"send":    send,
	"flush":   flush,
	"consume": consume,
	"read":    read,
	"more":    more,
	"receive": receive,
	"acknowledge": func(r request) (string, error) {
		if transaction, is := transactions[r.given["transaction"]]; is {
			return "ok", consumers[r.given["as"]].AckWithTxn(received[r.given["payload"]], transaction)
		}
		return "ok", consumers[r.given["as"]].Ack(received[r.given["payload"]])
	},
	"acknowledge-up-to": func(r request) (string, error) {
		return "ok", consumers[r.given["as"]].AckCumulative(received[r.given["payload"]])
	},
	"refuse": func(r request) (string, error) {
		consumers[r.given["as"]].Nack(received[r.given["payload"]])
		return "ok", nil
	},
	"later": func(r request) (string, error) {
		delay, err := time.ParseDuration(r.given["delay"] + "ms")
		consumers[r.given["as"]].ReconsumeLater(received[r.given["payload"]], delay)
		return "ok", err
	},
	"begin": func(r request) (string, error) {
		client, err := clientFor(true)
		if err == nil {
			transactions[r.given["as"]], err = client.NewTransaction(5 * time.Minute)
		}
		return "ok", err
	},
	"commit": func(r request) (string, error) {
		return "ok", transactions[r.given["as"]].Commit(context.Background())
	},
	"abort": func(r request) (string, error) {
		return "ok", transactions[r.given["as"]].Abort(context.Background())
	},
	"rewind": func(r request) (string, error) {
		// It seeks to no id but one that it has received.
		return "ok", consumers[r.given["as"]].SeekByTime(time.UnixMilli(0))
	},
	"close": shut,
}

// clientOptions returns the options for the URL in the arguments and the login in the environment.
func clientOptions() pulsar.ClientOptions {
	options := pulsar.ClientOptions{URL: os.Args[1], Logger: log.DefaultNopLogger()}
	options.TLSTrustCertsFilePath, options.TLSValidateHostname = os.Getenv("LOGIN_CA_FILE"), true
	if token := os.Getenv("LOGIN_TOKEN_FILE"); token != "" {
		options.Authentication = pulsar.NewAuthenticationTokenFromFile(token)
	} else if certificate := os.Getenv("LOGIN_CERT_FILE"); certificate != "" {
		options.Authentication = pulsar.NewAuthenticationTLS(certificate, os.Getenv("LOGIN_KEY_FILE"))
	}
	return options
}

func main() {
	var err error
	client, err = pulsar.NewClient(clientOptions())
	if err != nil {
		panic(err)
	}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		words := strings.Split(lines.Text(), "\t")
		r := request{map[string]string{}, map[string]string{}}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			if property, is := strings.CutPrefix(name, "."); is {
				r.properties[property] = value
			} else {
				r.given[name] = value
			}
		}
		answer, err := verbs[words[0]](r)
		if err != nil {
			answer = "error\t" + strings.Join(strings.Fields(err.Error()), " ")
		}
		fmt.Println(answer)
	}
}

// Transactions use a separate client, because one with transactions enabled fails to start if the server has none.
func clientFor(transactional bool) (pulsar.Client, error) {
	if !transactional {
		return client, nil
	}
	if transactionalClient == nil {
		options := pulsar.ClientOptions{URL: os.Args[1], Logger: log.DefaultNopLogger(), EnableTransaction: true}
		created, err := pulsar.NewClient(options)
		if err != nil {
			return nil, err
		}
		transactionalClient = created
	}
	return transactionalClient, nil
}

func produce(r request) (string, error) {
	options := pulsar.ProducerOptions{
		Topic:           r.given["topic"],
		CompressionType: compression[r.given["compression"]],
		DisableBatching: r.given["batch"] == "",
		EnableChunking:  r.given["chunked"] != "",
		Name:            r.given["name"],
	}
	if !options.DisableBatching {
		size, err := strconv.ParseUint(r.given["batch"], 10, 32)
		if err != nil {
			return "", err
		}
		// Batches are as large as the test says: it flushes, the clock does not.
		options.BatchingMaxMessages, options.BatchingMaxPublishDelay = uint(size), time.Minute
	}
	switch r.given["access"] {
	case "":
	case "Exclusive":
		options.ProducerAccessMode = pulsar.ProducerAccessModeExclusive
	default:
		return "unable", nil
	}
	if schema, is := schemas[r.given["schema"]]; is {
		options.Schema = pulsar.NewJSONSchema(schema, nil)
	}
	if r.given["schema"] == "bytes" {
		options.Schema = pulsar.NewBytesSchema(nil)
	}
	client, err := clientFor(r.given["transactional"] != "")
	if err != nil {
		return "", err
	}
	producer, err := client.CreateProducer(options)
	if err == nil {
		producers[r.given["as"]] = producer
	}
	return "ok", err
}

func send(r request) (string, error) {
	message := pulsar.ProducerMessage{
		Payload:    []byte(r.given["payload"]),
		Key:        r.given["key"],
		Properties: r.properties,
	}
	message.Transaction = transactions[r.given["transaction"]]
	if delay := r.given["delay"]; delay != "" {
		milliseconds, err := strconv.Atoi(delay)
		if err != nil {
			return "", err
		}
		message.DeliverAfter = time.Duration(milliseconds) * time.Millisecond
	}
	if sequence := r.given["sequence"]; sequence != "" {
		id, err := strconv.ParseInt(sequence, 10, 64)
		if err != nil {
			return "", err
		}
		message.SequenceID = &id
	}
	sending.Add(1)
	answered := func(_ pulsar.MessageID, _ *pulsar.ProducerMessage, err error) {
		if err != nil {
			failed <- err
		}
		sending.Done()
	}
	producers[r.given["as"]].SendAsync(context.Background(), &message, answered)
	return "ok", nil
}

func flush(r request) (string, error) {
	if err := producers[r.given["as"]].Flush(); err != nil {
		return "", err
	}
	sending.Wait()
	select {
	case err := <-failed:
		return "", err
	default:
		return "ok", nil
	}
}

func consume(r request) (string, error) {
	if r.given["patience"] != "" {
		return "unable", nil
	}
	options := pulsar.ConsumerOptions{
		Topic:                          r.given["topic"],
		TopicsPattern:                  r.given["pattern"],
		AutoDiscoveryPeriod:            time.Second,
		SubscriptionName:               r.given["subscription"],
		Type:                           types[r.given["type"]],
		SubscriptionInitialPosition:    pulsar.SubscriptionPositionEarliest,
		NackRedeliveryDelay:            100 * time.Millisecond,
		EnableBatchIndexAcknowledgment: r.given["batch-index"] != "",
		AckWithResponse:                r.given["receipts"] != "",
		Properties:                     r.properties,
		RetryEnable:                    r.given["retries"] != "",
	}
	if hashes := r.given["hashes"]; hashes != "" {
		var first, last int
		if _, err := fmt.Sscanf(hashes, "%d-%d", &first, &last); err != nil {
			return "", err
		}
		policy, err := pulsar.NewKeySharedPolicySticky([]int{first, last})
		if err != nil {
			return "", err
		}
		options.KeySharedPolicy = policy
	}
	if letters := r.given["dead-letters"]; letters != "" {
		options.DLQ = &pulsar.DLQPolicy{MaxDeliveries: 1, DeadLetterTopic: letters}
	}
	client, err := clientFor(r.given["transactional"] != "")
	if err != nil {
		return "", err
	}
	consumer, err := client.Subscribe(options)
	if err == nil {
		consumers[r.given["as"]] = consumer
	}
	return "ok", err
}

func read(r request) (string, error) {
	options := pulsar.ReaderOptions{Topic: r.given["topic"], StartMessageID: pulsar.EarliestMessageID(), Properties: r.properties}
	reader, err := client.CreateReader(options)
	if err == nil {
		readers[r.given["as"]] = reader
	}
	return "ok", err
}

func more(r request) (string, error) {
	return fmt.Sprintf("ok\tmore=%t", readers[r.given["as"]].HasNext()), nil
}

func receive(r request) (string, error) {
	within, err := time.ParseDuration(r.given["within"] + "ms")
	if err != nil {
		return "", err
	}
	until, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	var message pulsar.Message
	if consumer, is := consumers[r.given["as"]]; is {
		message, err = consumer.Receive(until)
	} else {
		message, err = readers[r.given["as"]].Next(until)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return "nothing", nil
	}
	if err != nil {
		return "", err
	}
	payload := string(message.Payload())
	if r.given["decode"] != "" {
		var value []byte
		if err := message.GetSchemaValue(&value); err != nil {
			return "", err
		}
		payload = string(value)
	}
	received[payload] = message
	answer := fmt.Sprintf("ok\tpayload=%s\ttopic=%s", payload, message.Topic())
	if message.Key() != "" {
		answer += "\tkey=" + message.Key()
	}
	for name, value := range message.Properties() {
		answer += "\t." + name + "=" + value
	}
	return answer, nil
}

func shut(r request) (string, error) {
	name := r.given["as"]
	if producer, is := producers[name]; is {
		producer.Close()
		delete(producers, name)
	} else if consumer, is := consumers[name]; is {
		consumer.Close()
		delete(consumers, name)
	} else {
		readers[name].Close()
		delete(readers, name)
	}
	return "ok", nil
}
