package main

import "weir"

type config struct {
	Above int64 `json:"above" description:"Accept priorities above this one."`
}

func judge(c *config, m *weir.Message) (weir.Verdict, error) {
	priority, ok := m.PayloadNumber("priority")
	if !ok {
		// A rejected message is gone. An error leaves it to the binding's failure policy.
		return 0, weir.Errorf("the payload has no priority")
	}
	return weir.AcceptIf(priority > c.Above), nil
}

var filter = weir.Filter[config]{
	Class: "{{class}}", Version: "0.1.0", Defaults: config{Above: 5},
	Reads: []weir.Field{weir.PayloadNumber("priority")}, Judge: judge,
}

func init() { weir.Register(filter) }
func main() {}
