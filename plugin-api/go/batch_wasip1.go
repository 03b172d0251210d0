package weir

import (
	"encoding/binary"
	"errors"
)

// The layout of a batch and of its result, from filter.judge in weir.wit.
const (
	layoutVersion   = 1
	headerBytes     = 16
	descriptorBytes = 16
	flagConstant    = 1
	flagAllPresent  = 2
	codeFailed      = 3
)

var le = binary.LittleEndian

// column is the zero value if the batch lacks it, and then all its cells are missing.
type column struct {
	flags                   byte
	presence, offsets, data []byte
}

// cell returns the index of a row's cell, and whether it is present.
func (c *column) cell(row int) (int, bool) {
	switch {
	case c.data == nil:
		return 0, false
	case c.flags&flagConstant != 0:
		return 0, true
	}
	return row, c.flags&flagAllPresent != 0 || c.presence[row/8]>>(row%8)&1 != 0
}

type batchRow struct {
	columns []column
	index   int
}

func (r *batchRow) bytes(slot int) ([]byte, bool) {
	column := &r.columns[slot]
	cell, ok := column.cell(r.index)
	if !ok {
		return nil, false
	}
	start, end := le.Uint32(column.offsets[4*cell:]), le.Uint32(column.offsets[4*cell+4:])
	// The capacity keeps an append out of the next message.
	return column.data[start:end:end], true
}

func (r *batchRow) number(slot int) (int64, bool) {
	column := &r.columns[slot]
	cell, ok := column.cell(r.index)
	if !ok {
		return 0, false
	}
	return int64(le.Uint64(column.data[8*cell:])), true
}

func (r *batchRow) fetchPayload() ([]byte, error) { return fetchPayload(uint32(r.index)) }

// levelReason marks a warning that says why a message has failed.
const levelReason uint32 = 131

// evaluateBatch returns the encoded verdicts. It relies on the host's guarantee that offsets are in range.
func (i *Instance) evaluateBatch(batch []byte) ([]byte, error) {
	if le.Uint16(batch) != layoutVersion {
		return nil, errors.New("this extension does not support the batch's layout version")
	}
	row := &batchRow{columns: make([]column, len(i.fields))}
	for n := range int(le.Uint16(batch[2:])) {
		descriptor := batch[headerBytes+descriptorBytes*n:]
		section := func(at int) []byte { return batch[le.Uint32(descriptor[at:]):] }
		if slot := int(le.Uint16(descriptor)); slot < len(row.columns) {
			row.columns[slot] = column{descriptor[3], section(4), section(8), section(12)}
		}
	}
	message := &Message{i.fields, row}
	count := int(le.Uint32(batch[4:]))
	encoded := make([]byte, count)
	for row.index = range count {
		verdict, err := i.evaluate(message)
		if err != nil {
			writeLog(levelReason, err.Error())
			encoded[row.index] = codeFailed
			continue
		}
		encoded[row.index] = verdict.code()
		if verdict.reschedules() {
			encoded = le.AppendUint32(encoded, verdict.delayMillis())
		}
	}
	return encoded, nil
}
