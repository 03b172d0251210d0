//go:build !wasip1

package weir

import (
	"encoding/json"
	"slices"
	"strings"
	"sync"
)

// sampleTables maps a name to a header and its rows.
var sampleTables sync.Map

// PutSampleTable sets a table for a unit test. The first column is the key, and each row has a cell for each column.
func PutSampleTable(name string, columns []string, rows ...[]string) {
	header := strings.Split(strings.ToLower(strings.Join(columns, "\n")), "\n")
	sampleTables.Store(name, slices.Concat([][]string{header}, rows))
}

// sampleRowOf checks some columns, and returns the row with a key, or nil.
func sampleRowOf(table, key string, columns ...string) (map[string]string, error) {
	stored, _ := sampleTables.Load(table)
	lines, found := stored.([][]string)
	if !found {
		return nil, Errorf("the table %s does not exist; call weir.PutSampleTable", table)
	}
	for _, column := range columns {
		if column != "" && !slices.Contains(lines[0], strings.ToLower(column)) {
			return nil, Errorf("the table %s has no column %q", table, column)
		}
	}
	var row map[string]string
	if at := slices.IndexFunc(lines[1:], func(cells []string) bool { return cells[0] == key }); at >= 0 {
		row = map[string]string{}
		for i, column := range lines[0] {
			row[column] = lines[at+1][i]
		}
	}
	return row, nil
}

func declareTable(table, columns string) error {
	_, err := sampleRowOf(table, "", strings.Split(columns, "\n")...)
	return err
}

func tableRow(table, key string) (string, bool, error) {
	row, err := sampleRowOf(table, key)
	if row == nil {
		return "", false, err
	}
	text, err := json.Marshal(row)
	return string(text), true, err
}

func tableCell(table, key, column string) (string, bool, error) {
	row, err := sampleRowOf(table, key, column)
	return row[strings.ToLower(column)], row != nil, err
}
