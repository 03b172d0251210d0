package tests

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir"
)

type bounds struct {
	Low  int8  `json:"low"`
	High uint8 `json:"high"`
}

type config struct {
	Name    string          `json:"name" weir:"required" description:"A property."`
	Bounds  bounds          `json:"bounds"`
	Regions map[string]bool `json:"regions,omitempty"`
	Pattern *regexp.Regexp  `json:"pattern"`
	Next    []config        `json:"next"`
	Ignored func()          `json:"-"`
}

// echo fails every message with its configuration and the configured property.
var echo = weir.Filter[config]{
	Defaults:  config{Bounds: bounds{1, 2}, Regions: map[string]bool{"eu": true}},
	Configure: func(c *config) ([]weir.Field, error) { return []weir.Field{weir.Number(c.Name)}, nil },
	Judge: func(c *config, m *weir.Message) (weir.Verdict, error) {
		number, _ := m.Number(c.Name)
		return 0, fmt.Errorf("%v %v %v %v", number, c.Bounds, c.Regions, c.Pattern)
	},
}

var configurations = []struct{ json, want string }{
	{`{"name":"a","bounds":{"high":9},"regions":{"us":true},"pattern":"x+"}`, "7 {1 9} map[us:true] x+"},
	{`{"name":"a"}`, "7 {1 2} map[eu:true] <nil>"},
	{`{}`, "name: the key is required"},
	{`{"name":"a","Name":"b"}`, "Name: unknown key"},
	{`{"name":"a","bounds":{"low":128}}`, "bounds: low: "},
	{`{"name":"a","pattern":"("}`, "pattern: error parsing regexp"},
	{`[]`, "expected a JSON object"},
}

func TestConfigurationOverridesDefaults(t *testing.T) {
	for _, c := range configurations {
		instance, err := echo.New(c.json)
		if err == nil {
			_, err = instance.Test(weir.Sample{weir.Property("a"): "7"})
		}
		if !strings.HasPrefix(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %s", c.json, err, c.want)
		}
	}
}

func FuzzConfiguration(f *testing.F) {
	for _, c := range configurations {
		f.Add(c.json)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, err := echo.New(text)
		if err == nil && !json.Valid([]byte(text)) || strings.HasPrefix(fmt.Sprint(err), "panic: runtime") {
			t.Errorf("got %v", err)
		}
		if got := fmt.Sprint(echo.Defaults.Regions); got != "map[eu:true]" {
			t.Errorf("the defaults changed to %s", got)
		}
	})
}

func TestSchemaFollowsTheStruct(t *testing.T) {
	schema, err := echo.ConfigSchema()
	if err != nil {
		t.Fatal(err)
	}
	got, err := json.Marshal(schema)
	for _, want := range []string{
		`"name":{"description":"A property.","type":"string"}`,
		`"low":{"default":1,"maximum":127,"minimum":-128,"type":"integer"}`,
		`"high":{"default":2,"maximum":255,"minimum":0,"type":"integer"}`,
		`"regions":{"additionalProperties":{"type":"boolean"},"default":{"eu":true},"type":"object"}`,
		`"next":{"items":{},"type":"array"}`,
		`"required":["name"]`,
	} {
		if !strings.Contains(string(got), want) {
			t.Errorf("%s lacks %s (%v)", got, want, err)
		}
	}
	_, err = weir.Filter[struct{ Events chan int }]{}.ConfigSchema()
	if !strings.HasPrefix(fmt.Sprint(err), "Events: a configuration cannot have the type chan int") {
		t.Errorf("got %v", err)
	}
}

func TestFailuresNameCauseAndLocation(t *testing.T) {
	for want, action := range map[string]func(*weir.Message) error{
		"plain":                               func(*weir.Message) error { return errors.New("plain") },
		"panic: stop":                         func(*weir.Message) error { panic("stop") },
		"invalid Verdict(0)":                  func(*weir.Message) error { return nil },
		"cannot decode the payload":           func(m *weir.Message) error { return m.JSON(new(int)) },
		"did not declare weir.Key:":           func(m *weir.Message) error { m.Key(); return nil },
		`did not declare weir.Property("a"):`: func(m *weir.Message) error { m.Property("a"); return nil },
	} {
		instance, err := weir.Filter[struct{}]{
			Reads: []weir.Field{weir.Number("a"), weir.Payload},
			Judge: func(_ *struct{}, m *weir.Message) (weir.Verdict, error) { return 0, action(m) },
		}.New(`{}`)
		if err != nil {
			t.Fatal(err)
		}
		_, err = instance.Test(nil)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "(filter_test.go:") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestDelayIsClamped(t *testing.T) {
	got := fmt.Sprint(weir.Reschedule(-time.Hour), weir.Reschedule(2000*time.Hour))
	if got != "reschedule in 0 ms reschedule in 4294967295 ms" {
		t.Error(got)
	}
}
