package weir

import "structs"

// lookup is a result<option<string>, string> in memory. A result<_, string> leaves the option empty.
type lookup struct {
	_      structs.HostLayout
	failed uint8
	// words holds an error's address and length, or the option's tag, address and length.
	words [3]uint32
}

//go:wasmimport weir:extension/host@1.0.0 declare-table
func hostDeclareTable(table, columns string, out *lookup)

//go:wasmimport weir:extension/host@1.0.0 table-row
func hostTableRow(table, key string, out *lookup)

//go:wasmimport weir:extension/host@1.0.0 table-cell
func hostTableCell(table, key, column string, out *lookup)

func (l *lookup) take() (string, bool, error) {
	switch {
	case l.failed != 0:
		return "", false, Errorf("%s", takeReceived(l.words[1]))
	case uint8(l.words[0]) == 0:
		return "", false, nil
	}
	return string(takeReceived(l.words[2])), true, nil
}

func declareTable(table, columns string) error {
	var out lookup
	hostDeclareTable(table, columns, &out)
	_, _, err := out.take()
	return err
}

func tableRow(table, key string) (string, bool, error) {
	var out lookup
	hostTableRow(table, key, &out)
	return out.take()
}

func tableCell(table, key, column string) (string, bool, error) {
	var out lookup
	hostTableCell(table, key, column, &out)
	return out.take()
}
