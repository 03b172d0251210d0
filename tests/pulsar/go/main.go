// The stock Go client, told what to do by lines: `tests/src/stock.rs` says which.
package main

import (
	"bufio"
	"cmp"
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

// number returns a numeric field, or the fallback if it is absent.
func (r request) number(name string, fallback int) int {
	number, err := strconv.Atoi(cmp.Or(r.given[name], strconv.Itoa(fallback)))
	if err != nil {
		panic(err)
	}
	return number
}

// A table holds open objects by name, for concurrent commands.
type table[T any] struct{ sync.Map }

// get returns nil if the name is unknown.
func (t *table[T]) get(name string) T {
	value, _ := t.Load(name)
	found, _ := value.(T)
	return found
}

var (
	client    pulsar.Client
	clients   table[pulsar.Client]
	producers table[pulsar.Producer]
	consumers table[pulsar.Consumer]
	readers   table[pulsar.Reader]
	received  table[pulsar.Message]

	transactionalClient pulsar.Client
	transactions        table[pulsar.Transaction]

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
	"connect": connect,
	"produce": produce,
	"send":    send,
	"flush":   flush,
	"consume": consume,
	"read":    read,
	"more":    more,
	"receive": receive,
	"acknowledge": func(r request) (string, error) {
		if transaction := transactions.get(r.given["transaction"]); transaction != nil {
			return "ok", consumers.get(r.given["as"]).AckWithTxn(received.get(r.given["payload"]), transaction)
		}
		return "ok", consumers.get(r.given["as"]).Ack(received.get(r.given["payload"]))
	},
	"acknowledge-up-to": func(r request) (string, error) {
		return "ok", consumers.get(r.given["as"]).AckCumulative(received.get(r.given["payload"]))
	},
	"refuse": func(r request) (string, error) {
		consumers.get(r.given["as"]).Nack(received.get(r.given["payload"]))
		return "ok", nil
	},
	"later": func(r request) (string, error) {
		delay, err := time.ParseDuration(r.given["delay"] + "ms")
		consumers.get(r.given["as"]).ReconsumeLater(received.get(r.given["payload"]), delay)
		return "ok", err
	},
	"begin": func(r request) (string, error) {
		r.given["transactional"] = "yes"
		client, err := clientFor(r)
		if err != nil {
			return "", err
		}
		transaction, err := client.NewTransaction(5 * time.Minute)
		transactions.Store(r.given["as"], transaction)
		return "ok", err
	},
	"commit": func(r request) (string, error) {
		return "ok", transactions.get(r.given["as"]).Commit(context.Background())
	},
	"abort": func(r request) (string, error) {
		return "ok", transactions.get(r.given["as"]).Abort(context.Background())
	},
	"identify": func(r request) (string, error) {
		id := received.get(r.given["payload"]).ID()
		return fmt.Sprintf("ok\tid=%d:%d:%d:%d", id.LedgerID(), id.EntryID(), id.PartitionIdx(), id.BatchIdx()), nil
	},
	"seek": func(r request) (string, error) {
		return "ok", consumers.get(r.given["as"]).Seek(received.get(r.given["payload"]).ID())
	},
	"rewind": func(r request) (string, error) {
		// It seeks to no id but one that it has received.
		return "ok", consumers.get(r.given["as"]).SeekByTime(time.UnixMilli(0))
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
		if tag, command, _ := strings.Cut(lines.Text(), "\t"); strings.HasPrefix(tag, "@") {
			go func() { fmt.Println(tag + "\t" + reply(command)) }()
		} else {
			fmt.Println(reply(lines.Text()))
		}
	}
}

func reply(line string) string {
	words := strings.Split(line, "\t")
	r := request{map[string]string{}, map[string]string{}}
	for _, word := range words[1:] {
		name, value, _ := strings.Cut(word, "=")
		if property, is := strings.CutPrefix(name, "."); is {
			r.properties[property] = value
		} else {
			r.given[name] = value
		}
	}
	verb, is := verbs[words[0]]
	if !is {
		return "unable"
	}
	answer, err := verb(r)
	if err != nil {
		return "error\t" + strings.Join(strings.Fields(err.Error()), " ")
	}
	return answer
}

func connect(r request) (string, error) {
	options := clientOptions()
	options.URL, options.EnableTransaction = r.given["url"], r.given["transactional"] != ""
	created, err := pulsar.NewClient(options)
	if err == nil {
		clients.Store(r.given["as"], created)
	}
	return "ok", err
}

// Transactions use a separate client, because one with transactions enabled fails to start if the server has none.
func clientFor(r request) (pulsar.Client, error) {
	if named := clients.get(r.given["client"]); named != nil {
		return named, nil
	}
	if r.given["transactional"] == "" {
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
	client, err := clientFor(r)
	if err != nil {
		return "", err
	}
	producer, err := client.CreateProducer(options)
	if err == nil {
		producers.Store(r.given["as"], producer)
	}
	return "ok", err
}

func send(r request) (string, error) {
	message := pulsar.ProducerMessage{
		Payload:    []byte(r.given["payload"]),
		Key:        r.given["key"],
		Properties: r.properties,
	}
	message.Transaction = transactions.get(r.given["transaction"])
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
	producers.get(r.given["as"]).SendAsync(context.Background(), &message, answered)
	return "ok", nil
}

func flush(r request) (string, error) {
	if err := producers.get(r.given["as"]).Flush(); err != nil {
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
		NackRedeliveryDelay:            time.Duration(r.number("delay", 100)) * time.Millisecond,
		Name:                           r.given["name"],
		ReceiverQueueSize:              r.number("queue", 0),
		EnableBatchIndexAcknowledgment: cmp.Or(r.given["batch-index"], "no") != "no",
		AckWithResponse:                r.given["receipts"] != "",
		Properties:                     r.properties,
		RetryEnable:                    r.given["retries"] != "",
	}
	if r.given["schema"] == "bytes" {
		options.Schema = pulsar.NewBytesSchema(nil)
	}
	if r.given["non-durable"] != "" {
		options.SubscriptionMode = pulsar.NonDurable
	}
	if r.given["ungrouped"] != "" {
		options.AckGroupingOptions = &pulsar.AckGroupingOptions{}
	}
	if r.given["group"] != "" {
		options.AckGroupingOptions = &pulsar.AckGroupingOptions{MaxSize: 1000, MaxTime: time.Duration(r.number("group", 0)) * time.Millisecond}
	}
	if filter := r.given["filter"]; filter != "" {
		options.SubscriptionProperties = map[string]string{"weir.filter": filter}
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
		options.DLQ = &pulsar.DLQPolicy{
			MaxDeliveries:    uint32(r.number("redeliveries", 1)),
			DeadLetterTopic:  letters,
			RetryLetterTopic: r.given["retry-topic"],
		}
	}
	client, err := clientFor(r)
	if err != nil {
		return "", err
	}
	consumer, err := client.Subscribe(options)
	if err == nil {
		consumers.Store(r.given["as"], consumer)
	}
	return "ok", err
}

func read(r request) (string, error) {
	options := pulsar.ReaderOptions{Topic: r.given["topic"], StartMessageID: pulsar.EarliestMessageID(), Properties: r.properties}
	client, err := clientFor(r)
	if err != nil {
		return "", err
	}
	reader, err := client.CreateReader(options)
	if err == nil {
		readers.Store(r.given["as"], reader)
	}
	return "ok", err
}

func more(r request) (string, error) {
	return fmt.Sprintf("ok\tmore=%t", readers.get(r.given["as"]).HasNext()), nil
}

func receive(r request) (string, error) {
	within, err := time.ParseDuration(r.given["within"] + "ms")
	if err != nil {
		return "", err
	}
	until, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	var message pulsar.Message
	if consumer := consumers.get(r.given["as"]); consumer != nil {
		message, err = consumer.Receive(until)
	} else {
		message, err = readers.get(r.given["as"]).Next(until)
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
	received.Store(cmp.Or(r.given["keep"], payload), message)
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
	if producer := producers.get(name); producer != nil {
		producer.Close()
		producers.Delete(name)
	} else if consumer := consumers.get(name); consumer != nil {
		consumer.Close()
		consumers.Delete(name)
	} else if named := clients.get(name); named != nil {
		named.Close()
		clients.Delete(name)
	} else {
		readers.get(name).Close()
		readers.Delete(name)
	}
	return "ok", nil
}
