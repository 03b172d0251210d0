package tests

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"weir"
)

var declarations = map[string]func(string) weir.Field{
	"text": weir.PayloadText, "i64": weir.PayloadNumber, "f64": weir.PayloadFloat, "bool": weir.PayloadBool,
	"json": weir.PayloadValue,
}

// judge calls read with a message that has the payload, and returns the error of the configuration or the message.
func judge(field weir.Field, payload string, read func(*weir.Message) error) error {
	instance, err := weir.Filter[struct{}]{
		Reads: []weir.Field{field},
		Judge: func(_ *struct{}, m *weir.Message) (weir.Verdict, error) { return weir.Accept, read(m) },
	}.New(`{}`)
	if err == nil {
		_, err = instance.Test(weir.Sample{weir.Payload: payload})
	}
	return err
}

func resultOf(path, kind, payload string) string {
	var value any
	var ok bool
	err := judge(declarations[kind](path), payload, func(m *weir.Message) (err error) {
		switch kind {
		case "text":
			value, ok = m.PayloadText(path)
		case "i64":
			value, ok = m.PayloadNumber(path)
		case "f64":
			value, ok = m.PayloadFloat(path)
		case "bool":
			value, ok = m.PayloadBool(path)
		default:
			ok, err = m.PayloadValue(path, &value)
			text, _ := json.Marshal(value)
			value = string(text)
		}
		return err
	})
	switch {
	case strings.Contains(fmt.Sprint(err), "invalid path"):
		return "invalid"
	case err != nil:
		return "fail"
	case !ok:
		return "missing"
	}
	return fmt.Sprint("=", value)
}

func TestPathsHaveTheResultsOfTheHost(t *testing.T) {
	cases, err := os.ReadFile("../../../tests/sdk/paths.tsv")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(cases)) {
		if line[0] == '#' {
			continue
		}
		columns := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		want := columns[3]
		if float, err := strconv.ParseFloat(want[1:], 64); err == nil && columns[1] == "f64" {
			want = fmt.Sprint("=", float)
		}
		if got := resultOf(columns[0], columns[1], columns[2]); got != want {
			t.Errorf("got %s for %s", got, line)
		}
	}
	if got := resultOf("a", "i64", "{\"a\": 1, \"b\": \"\xff\"}"); got != "fail" {
		t.Errorf("got %s for a payload that is not UTF-8", got)
	}
}

func TestOnlyAnIntegerThatWouldBeRoundedBecomesANumber(t *testing.T) {
	var got struct {
		ID    int64
		Items []any
	}
	payload := `{"a": {"id": 9007199254740993, "items": [9007199254740991, 1e30, {"b": -9007199254740993}]}}`
	err := judge(weir.PayloadValue("a").Optional(), payload, func(m *weir.Message) error {
		_, err := m.PayloadValue("a", &got)
		return err
	})
	want := []any{9007199254740991.0, 1e30, map[string]any{"b": json.Number("-9007199254740993")}}
	if err != nil || got.ID != 9007199254740993 || !reflect.DeepEqual(got.Items, want) {
		t.Errorf("got %#v, %v", got, err)
	}
}

func TestOnlyAPathCanBeOptional(t *testing.T) {
	err := judge(weir.Property("a").Optional(), "", nil)
	if !strings.Contains(fmt.Sprint(err), `weir.Property("a") is not a payload path`) {
		t.Errorf("got %v", err)
	}
}
