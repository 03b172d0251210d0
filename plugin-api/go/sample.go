package weir

import "strconv"

// Sample is a message for a unit test. Numbers are decimal, and times are milliseconds since the Unix epoch.
// [Property] and [Number] name the same value, and [Properties] is JSON. Other fields are missing, except that the
// payload is empty.
type Sample map[Field]string

// Test evaluates one message without a component. It returns a panic as an error.
func (i *Instance) Test(sample Sample) (Verdict, error) {
	row := sampleRow{}
	for slot, declared := range i.fields {
		for field, value := range sample {
			if field.kind.key == declared.kind.key && field.name == declared.name {
				row[slot] = value
			}
		}
	}
	return i.evaluate(&Message{i.fields, row})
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
