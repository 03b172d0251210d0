// The imports and exports of the world filter-guest, in the canonical ABI of the component model.

package weir

import (
	"encoding/json"
	"runtime"
	"slices"
	"structs"
	"unsafe"
)

// result is a result<list<u8>, string> or result<string, string> in memory.
type result struct {
	_               structs.HostLayout
	failed          uint8
	address, length uint32
}

var (
	instance *Instance
	// received is the host's latest allocation. No function of the contract passes more than one.
	received []byte
	// returnedBytes keeps the bytes that returned points to from the collector.
	returnedBytes []byte
	returned      result
)

//go:wasmimport weir:extension/host@1.0.0 log
func hostLog(level uint32, text string)

//go:wasmimport weir:extension/host@1.0.0 payload
func hostPayload(index uint32, out *result)

// pauseClocks is an addition of weir's adapter.
//
//go:wasmimport wasi_snapshot_preview1 weir_pause_clocks
func pauseClocks(paused bool)

func writeLog(level uint32, text string) { hostLog(level, validText(text)) }

func fetchPayload(index uint32) ([]byte, error) {
	var out result
	hostPayload(index, &out)
	bytes := takeReceived(out.length)
	if out.failed != 0 {
		return nil, Errorf("cannot read the payload: %s", bytes)
	}
	return bytes, nil
}

// allocate never has to resize or align, because the host passes only bytes and UTF-8.
//
//go:wasmexport cabi_realloc
func allocate(_, _, _, size uint32) *byte {
	// Allocating can run the collector, which reads the clocks, but this function must not call the host.
	pauseClocks(true)
	received = make([]byte, size)
	pauseClocks(false)
	return unsafe.SliceData(received)
}

func takeReceived(length uint32) []byte {
	bytes := received[:length]
	received = nil
	return bytes
}

func respond(bytes []byte, err error) *result {
	returned.failed = 0
	if err != nil {
		returned.failed, bytes = 1, []byte(validText(err.Error()))
	}
	returnedBytes = bytes
	returned.address = uint32(uintptr(unsafe.Pointer(unsafe.SliceData(returnedBytes))))
	returned.length = uint32(len(returnedBytes))
	return &returned
}

//go:wasmexport weir:extension/meta@1.0.0#describe
func describe() *uint32 {
	if registered == nil {
		abort("no filter is registered: call weir.Register from init, because main never runs")
	}
	schema, err := registered.ConfigSchema()
	if err != nil {
		abort(err.Error())
	}
	class, version := registered.identity()
	return &respond(json.Marshal(map[string]any{
		"class": class, "version": version, "kinds": []string{"filter"}, "contract": "1.0", "schema": schema,
	})).address
}

//go:wasmexport weir:extension/meta@1.0.0#configure
func configure(_, length uint32) *result {
	var err error
	followTZ()
	if instance, err = registered.New(string(takeReceived(length))); err != nil {
		return respond(nil, err)
	}
	followTZ()
	declarations := make([]map[string]any, len(instance.fields))
	for slot, field := range instance.fields {
		declarations[slot] = field.declaration(slices.Contains(instance.required, field))
	}
	if len(instance.required) > 0 {
		// A host that would ignore the key "required" refuses this name.
		declarations = append(declarations, map[string]any{fixedKey: "required payload paths (weir 4.0 or later)"})
	}
	return respond(json.Marshal(declarations))
}

//go:wasmexport weir:extension/filter@1.0.0#judge
func judge(_, length uint32) *result {
	batch := takeReceived(length)
	// WebAssembly has no preemption, so the collector's goroutines run only if this one yields.
	runtime.Gosched()
	return respond(instance.evaluateBatch(batch))
}
