// The benchmark's filter on two fields of a JSON payload.
package main

import "weir"

type config struct{}

func judge(_ *config, m *weir.Message) (weir.Verdict, error) {
	var order struct {
		Priority int64  `json:"priority"`
		Region   string `json:"region"`
	}
	if err := m.JSON(&order); err != nil {
		return 0, err
	}
	return weir.AcceptIf(order.Priority > 7 && order.Region == "eu"), nil
}

var filter = weir.Filter[config]{
	Class: "bench.GoJson", Version: "1.0.0", Reads: []weir.Field{weir.Payload}, Judge: judge,
}

func init() { weir.Register(filter) }
func main() {}
