package weir

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
)

// Sample is a message for a unit test. Numbers are decimal, and times are milliseconds since the Unix epoch.
// [Property] and [Number] name the same value, and [Properties] is JSON. Paths are found in the JSON of
// [DecodedPayload], or else of [Payload]. Other fields are missing, except that the payload is empty.
type Sample map[Field]string

// Test evaluates one message without a component. It returns a panic as an error.
func (i *Instance) Test(sample Sample) (Verdict, error) {
	row := sampleRow{}
	for slot, declared := range i.fields {
		if declared.kind.key == pathKey {
			cell, ok, err := valueAt(cmp.Or(sample[DecodedPayload], sample[Payload], "null"), declared)
			if err != nil {
				return 0, fmt.Errorf("cannot read %v: %w", declared, err)
			}
			if ok {
				row[slot] = cell
			}
			continue
		}
		for field, value := range sample {
			if field.kind.key == declared.kind.key && field.name == declared.name {
				row[slot] = value
			}
		}
	}
	return i.evaluate(&Message{i.fields, row})
}

// valueAt returns the cell of a path in a JSON document, or the error for which weir would fail the message.
func valueAt(document string, path Field) (cell string, ok bool, err error) {
	const quoted, plain = `\[("(?:[^"\\]|\\.)*")]`, `[^\s.[\]*"']+`
	if !regexp.MustCompile(`^(` + quoted + `|` + plain + `)(` + quoted + `|\.` + plain + `)*$`).MatchString(path.name) {
		return "", false, errors.New("invalid path")
	}
	value := json.RawMessage(document)
	steps := regexp.MustCompile(quoted + `|` + plain)
	for _, step := range steps.FindAllStringSubmatch(path.name, -1) {
		var members map[string]json.RawMessage
		if err := json.Unmarshal(value, &members); err != nil {
			return "", false, err
		}
		name := step[0]
		if unquoted, err := strconv.Unquote(step[1]); err == nil {
			name = unquoted
		}
		if value = members[name]; value == nil || string(value) == "null" {
			return "", false, nil
		}
	}
	var number int64
	switch path.kind {
	case payloadValue:
		return string(value), true, nil
	case payloadText:
		err = json.Unmarshal(value, &cell)
		return cell, true, err
	case payloadBool:
		var flag bool
		if err = json.Unmarshal(value, &flag); flag {
			number = 1
		}
	case payloadFloat:
		var float float64
		err = json.Unmarshal(value, &float)
		number = int64(math.Float64bits(float))
	default:
		var float float64
		err = json.Unmarshal(value, &number)
		if err != nil && json.Unmarshal(value, &float) == nil && float == math.Trunc(float) && math.Abs(float) < 1<<53 {
			number, err = int64(float), nil
		}
	}
	return strconv.FormatInt(number, 10), true, err
}

type sampleRow map[int]string

func (r sampleRow) bytes(slot int) ([]byte, bool) {
	if value, ok := r[slot]; ok {
		return []byte(value), true
	}
	return nil, false
}

func (r sampleRow) number(slot int) (int64, bool) {
	if value, err := strconv.ParseInt(r[slot], 10, 64); err == nil {
		return value, true
	}
	return 0, false
}

func (sampleRow) fetchPayload() ([]byte, error) { return []byte{}, nil }
