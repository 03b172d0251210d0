// The Go guest of the conformance suite. The property "do" selects what it does.
package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"weir"
)

type config struct {
	Label string `json:"label"`
	Limit int64  `json:"limit"`
	plans weir.Table
}

var filter = weir.Filter[config]{
	Class:    "conformance.Filter",
	Version:  "0.1.0",
	Defaults: config{Label: "none", Limit: 5},
	Reads: []weir.Field{
		weir.Property("do"), weir.Property("want"), weir.Property("text"), weir.Number("number"),
		weir.SubscriptionProperty("tier"), weir.ConsumerProperty("zone"),
		weir.Key, weir.OrderingKey, weir.Topic, weir.Producer, weir.PublishTime, weir.EventTime, weir.SequenceID,
		weir.Payload, weir.Subscription, weir.Consumer, weir.Role, weir.RedeliveryCount,
		weir.SchemaType, weir.SchemaDefinition, weir.SchemaVersion,
		weir.Properties, weir.SubscriptionProperties, weir.ConsumerProperties,
		weir.RocketMQMessageID, weir.RocketMQQueue, weir.RocketMQOffset, weir.ReplicatedFrom, weir.DeliverAtTime,
	},
	Configure: func(c *config) ([]weir.Field, error) {
		if c.Limit < 0 {
			return nil, errors.New("limit must not be negative")
		}
		if c.Label == "table" {
			var err error
			c.plans, err = weir.DeclareTable("plans", "tier")
			return nil, err
		}
		if zone, found := strings.CutPrefix(c.Label, "TZ="); found {
			return nil, os.Setenv("TZ", zone)
		}
		if c.Label == "paths" {
			return []weir.Field{
				weir.PayloadText("a.text").Optional(), weir.PayloadNumber(`a["the number"]`).Optional(),
				weir.PayloadFloat("float").Optional(), weir.PayloadFloat("float"),
				weir.PayloadBool("flag").Optional(), weir.PayloadValue("value").Optional(),
			}, nil
		}
		if c.Label == "decoded" {
			return []weir.Field{weir.DecodedPayload, weir.DecodedKey}, nil
		}
		return []weir.Field{weir.Property("größe"), weir.Property("do")}, nil
	},
	Judge: judge,
}

func pairs(all map[string]string, present bool) (string, bool) {
	var shown []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if name != "do" && name != "want" {
			shown = append(shown, name+"="+all[name])
		}
	}
	return strings.Join(shown, ","), present
}

var cache [][]byte

//go:noinline
func spin(number int64) {
	for number != 0 {
		number |= 1
	}
}

func judge(c *config, m *weir.Message) (weir.Verdict, error) {
	action, _ := m.Property("do")
	text, _ := m.Property("text")
	number, _ := m.Number("number")
	switch action {
	case "accept":
	case "reschedule":
		return weir.Reschedule(time.Duration(number) * time.Millisecond), nil
	case "cache":
		cache = append(cache, make([]byte, number))
	case "spin":
		spin(number)
	case "throw":
		panic("thrown on purpose")
	case "log":
		weir.Log.Infof("info: %s", text)
		weir.Log.Warnf("warn: %s", text)
		weir.Log.Errorf("error: %s", text)
	case "print":
		fmt.Println("printed:", text)
	case "stderr":
		log.Println("stderr:", text)
	case "invalid-text":
		weir.Log.Infof("before \xff after")
	case "undeclared":
		m.Property("other")
	case "random":
		bytes := make([]byte, 13)
		_, err := rand.Read(bytes)
		fmt.Printf("%x\n", bytes)
		return weir.Accept, err
	case "clock":
		elapsed := time.Since(time.Unix(number, 0))
		return weir.AcceptIf(elapsed >= 0 && elapsed < time.Hour), nil
	case "local-hour":
		zone, err := time.LoadLocation(text)
		if err != nil {
			zone = time.UTC
		}
		at, _ := m.EventTime()
		return weir.AcceptIf(int64(at.In(zone).Hour()) == number), nil
	case "default-hour":
		at, _ := m.EventTime()
		return weir.AcceptIf(int64(at.Local().Hour()) == number), nil
	case "open":
		_, err := os.ReadFile("weir.toml")
		return weir.AcceptIf(err == nil), nil
	case "table-has", "table-cell", "table-row":
		got, err := lookUp(c.plans, m, action)
		if want, _ := m.Property("want"); err == nil && got != want {
			err = fmt.Errorf("got %s", got)
		}
		return weir.Accept, err
	case "exit":
		os.Exit(1)
	default:
		got, known := value(c, m, action)
		if want, _ := m.Property("want"); known && got != want {
			return 0, fmt.Errorf("got %s", got)
		}
		return weir.AcceptIf(known), nil
	}
	return weir.Accept, nil
}

func lookUp(plans weir.Table, m *weir.Message, name string) (string, error) {
	var key any
	if text, present := m.Property("text"); present {
		key = text
	}
	if number, present := m.Number("number"); present {
		key = number
	}
	switch name {
	case "table-has":
		found, err := plans.Has(key)
		return map[bool]string{true: "1", false: "0"}[found], err
	case "table-cell":
		cell, found, err := plans.Get(key, "tier")
		return render(cell, found), err
	}
	var row struct{ Tier string }
	found, err := plans.Row(key, &row)
	return render(row.Tier, found), err
}

func value(c *config, m *weir.Message, name string) (rendered string, known bool) {
	switch name {
	case "label":
		return render(c.Label, true), true
	case "limit":
		return render(c.Limit, true), true
	case "text", "größe":
		return render(m.Property(name)), true
	case "number":
		return render(m.Number(name)), true
	case "tier":
		return render(m.SubscriptionProperty(name)), true
	case "zone":
		return render(m.ConsumerProperty(name)), true
	case "key":
		return render(m.Key()), true
	case "ordering-key":
		return render(m.OrderingKey()), true
	case "topic":
		return render(m.Topic()), true
	case "producer":
		return render(m.Producer()), true
	case "publish-time":
		return render(m.PublishTime()), true
	case "event-time":
		return render(m.EventTime()), true
	case "sequence-id":
		return render(m.SequenceID()), true
	case "subscription":
		return render(m.Subscription()), true
	case "consumer":
		return render(m.Consumer()), true
	case "role":
		return render(m.Role()), true
	case "redelivery-count":
		return render(m.RedeliveryCount()), true
	case "path-text":
		return render(m.PayloadText("a.text")), true
	case "path-number":
		return render(m.PayloadNumber(`a["the number"]`)), true
	case "path-float":
		number, ok := m.PayloadFloat("float")
		return render(int64(number*4), ok), true
	case "path-bool":
		flag, ok := m.PayloadBool("flag")
		return render(map[bool]int{true: 1}[flag], ok), true
	case "path-value":
		var number int64
		ok, err := m.PayloadValue("value", &number)
		return render(number, ok && err == nil), true
	case "decoded-payload", "decoded-key":
		var number *int64
		read := map[string]func(any) error{"decoded-payload": m.DecodedPayload, "decoded-key": m.DecodedKey}[name]
		if err := read(&number); err != nil {
			return err.Error(), true
		}
		if number == nil {
			return render(0, false), true
		}
		return render(*number, true), true
	case "properties":
		return render(pairs(m.Properties())), true
	case "subscription-properties":
		return render(pairs(m.SubscriptionProperties())), true
	case "consumer-properties":
		return render(pairs(m.ConsumerProperties())), true
	case "rocketmq-message-id":
		return render(m.RocketMQMessageID()), true
	case "rocketmq-queue":
		return render(m.RocketMQQueue()), true
	case "rocketmq-offset":
		return render(m.RocketMQOffset()), true
	case "replicated-from":
		return render(m.ReplicatedFrom()), true
	case "deliver-at-time":
		return render(m.DeliverAtTime()), true
	case "schema-type":
		return render(m.SchemaType()), true
	case "schema-definition":
		return render(m.SchemaDefinition()), true
	case "schema-version":
		return render(m.SchemaVersion()), true
	case "payload":
		payload, err := m.Payload()
		return render(payload, err == nil), true
	}
	return "", false
}

func render(value any, present bool) string {
	if !present {
		return "missing"
	}
	switch value := value.(type) {
	case time.Time:
		return fmt.Sprint(value.UnixMilli())
	case []byte:
		sum := 0
		for _, b := range value {
			sum += int(b)
		}
		return fmt.Sprintf("%d:%d", len(value), sum)
	}
	return fmt.Sprint(value)
}

func init() { weir.Register(filter) }
func main() {}
