package weir

import (
	"fmt"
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
			cell, ok, err := cellAt(sample.document(), declared)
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

// document returns the JSON in which paths are found.
func (s Sample) document() string {
	for _, field := range []Field{DecodedPayload, Payload} {
		if text, ok := s[field]; ok {
			return text
		}
	}
	return "null"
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
