package weir

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"strconv"
)

// unmarshalExact is like [json.Unmarshal], but an interface gets a [json.Number] for an integer beyond 2^53, which a
// float64 would round.
func unmarshalExact(text []byte, target any) error {
	if !hasLongDigits(text) {
		return json.Unmarshal(text, target)
	}
	numbers := jsonv2.UnmarshalFromFunc(func(decoder *jsontext.Decoder, target *any) error {
		if *target != nil || decoder.PeekKind() != jsontext.KindNumber {
			return errors.ErrUnsupported
		}
		digits, err := decoder.ReadValue()
		if err != nil {
			return err
		}
		float, err := strconv.ParseFloat(string(digits), 64)
		if (float >= 1<<53 || float <= -1<<53) && !bytes.ContainsAny(digits, ".eE") {
			*target = json.Number(digits)
			return nil
		}
		*target = float
		return err
	})
	return jsonv2.Unmarshal(text, target, json.DefaultOptionsV1(), jsonv2.WithUnmarshalers(numbers))
}

// hasLongDigits returns whether a text has as many digits in a row as 2^53.
func hasLongDigits(text []byte) bool {
	const length = len("9007199254740992")
	// Searching each window from its end skips most of a text.
	for start, at := 0, length-1; at < len(text); {
		switch {
		case text[at] < '0' || text[at] > '9':
			start, at = at+1, at+length
		case at == start:
			return true
		default:
			at--
		}
	}
	return false
}
