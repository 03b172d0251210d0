// The benchmark's filter on two fields of a JSON payload.
package main

import "weir"

type config struct{}

func judge(_ *config, m *weir.Message) (weir.Verdict, error) {
	priority, _ := m.PayloadNumber("priority")
	region, _ := m.PayloadText("region")
	return weir.AcceptIf(priority > 7 && region == "eu"), nil
}

var filter = weir.Filter[config]{
	Class: "bench.GoJson", Version: "1.0.0", Judge: judge,
	Reads: []weir.Field{weir.PayloadNumber("priority"), weir.PayloadText("region")},
}

func init() { weir.Register(filter) }
func main() {}
