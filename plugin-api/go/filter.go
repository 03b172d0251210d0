// Package weir is the SDK for message filters in Go.
//
// A project defines one [Filter] and passes it to [Register]. Unit tests call [Filter.New] and [Instance.Test].
package weir

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// Filter defines a message filter. C is the struct that holds its configuration, or struct{} if it has none.
//
// The JSON Schema of the configuration is derived from the exported fields of C, with their tags `json:"key"`,
// `description:"text"` and `weir:"required"`.
type Filter[C any] struct {
	// Class is the name by which bindings refer to the filter, such as "com.example.Urgent".
	Class string
	// Version is the filter's own version, as free text.
	Version string
	// Defaults holds the values of the keys that a configuration omits.
	Defaults C
	// Reads lists the fields that Judge may read.
	Reads []Field
	// Configure is optional and runs once per instance. It can refuse the configuration, prepare unexported
	// fields of C, and return more fields to read.
	Configure func(config *C) ([]Field, error)
	// Judge evaluates one message. An error or a panic fails that message only.
	Judge func(config *C, message *Message) (Verdict, error)
}

// Instance is a configured filter.
type Instance struct {
	fields []Field
	// required has the paths that are declared at least once without [Field.Optional].
	required []Field
	judge    func(*Message) (Verdict, error)
	// entry is the address of the author's Judge, the source location of errors that have no other.
	entry uintptr
}

// New configures the filter with a JSON object.
func (f Filter[C]) New(configJSON string) (_ *Instance, err error) {
	defer recoverInto(&err)
	if f.Judge == nil {
		return nil, errors.New("the filter has no Judge function")
	}
	if _, err := f.ConfigSchema(); err != nil {
		return nil, err
	}
	config := f.Defaults
	if err := decodeConfig(reflect.ValueOf(&config).Elem(), []byte(configJSON)); err != nil {
		return nil, err
	}
	var added []Field
	if f.Configure != nil {
		if added, err = f.Configure(&config); err != nil {
			return nil, err
		}
	}
	instance := &Instance{
		judge: func(message *Message) (Verdict, error) { return f.Judge(&config, message) },
		entry: reflect.ValueOf(f.Judge).Pointer(),
	}
	for _, declared := range slices.Concat(f.Reads, added) {
		field := declared.unmarked()
		switch isPath, isOptional := field.kind.key == pathKey, field != declared; {
		case isOptional && !isPath:
			return nil, fmt.Errorf("%v is not a payload path, so it cannot be optional", field)
		case isPath && !isOptional:
			instance.required = append(instance.required, field)
		}
		if !slices.Contains(instance.fields, field) {
			instance.fields = append(instance.fields, field)
		}
	}
	return instance, nil
}

// ConfigSchema returns the JSON Schema of the configuration. It fails if JSON cannot represent C.
func (f Filter[C]) ConfigSchema() (map[string]any, error) {
	return schemaOf(reflect.ValueOf(&f.Defaults).Elem(), nil)
}

func (f Filter[C]) identity() (class, version string) { return f.Class, f.Version }

var registered interface {
	New(configJSON string) (*Instance, error)
	ConfigSchema() (map[string]any, error)
	identity() (class, version string)
}

// Register makes a filter the extension of this program. Call it once, from init: main never runs.
func Register[C any](filter Filter[C]) {
	if registered != nil {
		abort("weir.Register was called twice; a project has one filter")
	}
	registered = filter
}

func (i *Instance) evaluate(message *Message) (verdict Verdict, err error) {
	defer recoverInto(&err)
	verdict, err = i.judge(message)
	switch {
	case err != nil:
		return 0, locate(err, i.entry)
	case !verdict.valid():
		return 0, locate(fmt.Errorf("the filter returned the invalid %v and no error", verdict), i.entry)
	}
	return verdict, nil
}
