package weir

import (
	"reflect"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Table is a lookup table, which operators upload with `weir table put`. A key is a string, or an integer, which
// stands for its decimal text. A table can be read only during Judge.
type Table struct{ name string }

// DeclareTable declares that the filter reads a table, and needs these columns. Call it from Configure.
func DeclareTable(name string, columns ...string) (Table, error) {
	return Table{name}, declareTable(validText(name), validText(strings.Join(columns, "\n")))
}

// Has returns whether a row has this key.
func (t Table) Has(key any) (bool, error) {
	_, found, err := t.Get(key, "")
	return found, err
}

// Get returns a cell's text, or the JSON of another value. The bool is false if there is no such row, or the cell
// is null.
func (t Table) Get(key any, column string) (string, bool, error) {
	text, err := keyText(key)
	if err != nil {
		return "", false, err
	}
	return tableCell(t.name, text, validText(column))
}

// Row decodes a row as [Message.JSON] does, and returns whether it exists. The cells of a CSV file are strings.
func (t Table) Row(key, into any) (bool, error) {
	text, err := keyText(key)
	if err != nil {
		return false, err
	}
	row, found, err := tableRow(t.name, text)
	// The parser's error could quote the row in the log.
	if found && unmarshalExact([]byte(row), into) != nil {
		return false, Errorf("a row of the table %s does not fit %T", t.name, into)
	}
	return found, err
}

func keyText(key any) (string, error) {
	switch value := reflect.ValueOf(key); {
	case value.Kind() == reflect.String && utf8.ValidString(value.String()):
		return value.String(), nil
	case value.CanInt():
		return strconv.FormatInt(value.Int(), 10), nil
	case value.CanUint():
		return strconv.FormatUint(value.Uint(), 10), nil
	}
	return "", Errorf("a table's key must be valid text or an integer, but is %T", key)
}

// validText replaces invalid UTF-8, on which the host would trap.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
