// Payload paths in unit tests, where there is no host. They follow the cases in weir's paths.tsv.

package weir

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"
)

const (
	maxPathNames    = 32
	maxDoubleDigits = 17
	jsonString      = `"(?:[^"\\]|\\.)*"`
)

// standIns has the numbers that stand for Python's words while a payload is parsed.
var standIns = map[string]string{"NaN": "7e77777", "Infinity": "8e88888", "-Infinity": "9e99999"}

// cellAt returns the cell of a path in a JSON document, or the error for which weir would fail the message.
func cellAt(document string, path Field) (cell string, ok bool, err error) {
	names, err := namesOf(path.name)
	if err != nil {
		return "", false, err
	}
	if !utf8.ValidString(document) {
		return "", false, errors.New("the payload is not UTF-8")
	}
	value := json.RawMessage(standardJSON(document, path.kind))
	for _, name := range names {
		var members map[string]json.RawMessage
		if err := json.Unmarshal(value, &members); err != nil {
			return "", false, err
		}
		if value = members[name]; value == nil || string(value) == "null" {
			return "", false, nil
		}
	}
	var number int64
	switch path.kind {
	case payloadValue:
		// Version 2 refuses lone surrogates, and numbers that are out of range.
		allowDuplicates := jsontext.AllowDuplicateNames(true)
		err = errors.Join(jsonv2.Unmarshal(value, new(any), allowDuplicates), value.Compact(allowDuplicates))
		return string(value), true, err
	case payloadText:
		err = jsonv2.Unmarshal(value, &cell)
		return cell, true, err
	case payloadBool:
		var flag bool
		if err = json.Unmarshal(value, &flag); flag {
			number = 1
		}
	case payloadFloat:
		var float float64
		float, err = exactFloat(string(value))
		number = int64(math.Float64bits(float))
	default:
		number, err = exactInteger(string(value))
	}
	return strconv.FormatInt(number, 10), true, err
}

func namesOf(path string) ([]string, error) {
	const quoted, plain = `\[[ \t\r\n]*(` + jsonString + `)]`, `[^\s\v\x{85}\pZ.[\]*"']+`
	invalid := errors.New("invalid path")
	steps := regexp.MustCompile(quoted+`|`+plain).FindAllStringSubmatch(path, -1)
	whole := regexp.MustCompile(`^(` + quoted + `|` + plain + `)(` + quoted + `|\.` + plain + `)*$`)
	if !whole.MatchString(path) || len(steps) > maxPathNames {
		return nil, invalid
	}
	names := make([]string, len(steps))
	for index, step := range steps {
		names[index] = step[0]
		if step[0] == "$" || step[1] != "" && jsonv2.Unmarshal([]byte(step[1]), &names[index]) != nil {
			return nil, invalid
		}
	}
	return names, nil
}

// standardJSON replaces what weir reads beyond the standard: a byte order mark, names that are bare numbers, and
// Python's words for some doubles.
func standardJSON(document string, kind *fieldKind) string {
	tokens := regexp.MustCompile(jsonString + `|-?\d[\d.eE+-]*\s*:|NaN|-?Infinity`)
	return tokens.ReplaceAllStringFunc(strings.TrimPrefix(document, "\uFEFF"), func(token string) string {
		switch name, isName := strings.CutSuffix(token, ":"); {
		case isName:
			return `"` + strings.TrimSpace(name) + `":`
		case token[0] == '"':
			return token
		case kind == payloadValue:
			return `"` + token + `"`
		}
		return " " + standIns[token] + " "
	})
}

// keptDigits returns the integer whose digits weir keeps, if a number is one, and whether a double has fewer digits.
func keptDigits(number string) (whole string, isLong bool) {
	isLong = len(regexp.MustCompile(`^[-0.]+|\.|[eE].*`).ReplaceAllString(number, "")) > maxDoubleDigits
	parts := regexp.MustCompile(`^(-?\d+)(\.0+)?$`).FindStringSubmatch(number)
	if parts != nil && (isLong || parts[2] == "") {
		whole = parts[1]
	}
	return whole, isLong
}

func exactInteger(value string) (int64, error) {
	whole, isLong := keptDigits(value)
	if whole != "" {
		return strconv.ParseInt(whole, 10, 64)
	}
	float, err := strconv.ParseFloat(value, 64)
	if err != nil || isLong || float != math.Trunc(float) || math.Abs(float) >= 1<<53 {
		return 0, fmt.Errorf("%s is not an exact integer", value)
	}
	return int64(float), nil
}

func exactFloat(value string) (float64, error) {
	for word, standIn := range standIns {
		if value == standIn {
			return strconv.ParseFloat(word, 64)
		}
	}
	float, err := strconv.ParseFloat(value, 64)
	whole, _ := keptDigits(value)
	isKept := whole == strconv.FormatFloat(float, 'f', 0, 64) || whole == strconv.FormatFloat(float, 'f', -1, 64)
	if err == nil && whole != "" && !isKept {
		return 0, fmt.Errorf("%s has more digits than a float64", value)
	}
	return float, err
}
