package weir

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
)

// setting is a field of a configuration struct.
type setting struct {
	value       reflect.Value
	description string
	required    bool
}

// settingsOf returns a struct's fields by their JSON keys, including those of embedded structs.
func settingsOf(config reflect.Value) map[string]setting {
	settings, own := map[string]setting{}, map[string]setting{}
	for field, value := range config.Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case key == "" && field.Anonymous && field.Type.Kind() == reflect.Struct:
			maps.Copy(settings, settingsOf(value))
		case key != "-" && field.IsExported():
			required := field.Tag.Get("weir") == "required"
			own[cmp.Or(key, field.Name)] = setting{value, field.Tag.Get("description"), required}
		}
	}
	maps.Copy(settings, own)
	return settings
}

func decodesItself(value reflect.Value) bool {
	switch value.Addr().Interface().(type) {
	case json.Unmarshaler, encoding.TextUnmarshaler:
		return true
	}
	return false
}

// schemaOf returns the JSON Schema of an addressable value. enclosing holds the types that contain it.
func schemaOf(value reflect.Value, enclosing []reflect.Type) (map[string]any, error) {
	t, kind := value.Type(), value.Kind()
	inner := append(enclosing, t)
	element := func() (map[string]any, error) { return schemaOf(reflect.New(t.Elem()).Elem(), inner) }
	switch {
	case decodesItself(value), kind == reflect.Interface, slices.Contains(enclosing, t):
		// Only decoding can check these.
		return map[string]any{}, nil
	case kind == reflect.Bool:
		return map[string]any{"type": "boolean"}, nil
	case kind == reflect.String, kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return map[string]any{"type": "string"}, nil
	case value.CanFloat():
		return map[string]any{"type": "number"}, nil
	case value.CanInt():
		limit := int64(math.MaxInt64) >> (64 - t.Bits())
		return map[string]any{"type": "integer", "minimum": -limit - 1, "maximum": limit}, nil
	case value.CanUint():
		limit := uint64(math.MaxUint64) >> (64 - t.Bits())
		return map[string]any{"type": "integer", "minimum": 0, "maximum": limit}, nil
	case kind == reflect.Pointer:
		return element()
	case kind == reflect.Slice:
		items, err := element()
		return map[string]any{"type": "array", "items": items}, err
	case kind == reflect.Map:
		values, err := element()
		return map[string]any{"type": "object", "additionalProperties": values}, err
	case kind == reflect.Struct:
		return structSchema(value, inner)
	}
	return nil, fmt.Errorf("a configuration cannot have the type %v; make the field unexported", t)
}

func structSchema(config reflect.Value, enclosing []reflect.Type) (map[string]any, error) {
	properties, required := map[string]any{}, []string{}
	for key, setting := range settingsOf(config) {
		schema, err := schemaOf(setting.value, enclosing)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		}
		if setting.description != "" {
			schema["description"] = setting.description
		}
		// A default that JSON cannot express, such as infinity, applies without being shown.
		shown, err := json.Marshal(setting.value.Addr().Interface())
		if setting.required {
			required = append(required, key)
		} else if err == nil && string(shown) != "null" {
			schema["default"] = json.RawMessage(shown)
		}
		properties[key] = schema
	}
	slices.Sort(required)
	return map[string]any{
		"type": "object", "additionalProperties": false, "properties": properties, "required": required,
	}, nil
}

// decodeConfig overwrites the defaults in target. A struct keeps those of its omitted keys. Any other value is
// replaced as a whole, whereas json.Unmarshal would add to a default map and so modify it.
func decodeConfig(target reflect.Value, data []byte) error {
	if target.Kind() != reflect.Struct || decodesItself(target) {
		target.SetZero()
		return json.Unmarshal(data, target.Addr().Interface())
	}
	var given map[string]json.RawMessage
	if err := json.Unmarshal(data, &given); err != nil {
		return fmt.Errorf("expected a JSON object: %w", err)
	}
	settings := settingsOf(target)
	var problems []error
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		if value, ok := given[key]; ok {
			if err := decodeConfig(settings[key].value, value); err != nil {
				problems = append(problems, fmt.Errorf("%s: %w", key, err))
			}
		} else if settings[key].required {
			problems = append(problems, fmt.Errorf("%s: the key is required", key))
		}
		delete(given, key)
	}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		problems = append(problems, fmt.Errorf("%s: unknown key", key))
	}
	return errors.Join(problems...)
}
