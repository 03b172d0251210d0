package main

import (
	"testing"

	"weir"
)

func TestAcceptsPrioritiesAboveTheLimit(t *testing.T) {
	instance, err := filter.New(`{"above": 7}`)
	if err != nil {
		t.Fatal(err)
	}
	for priority, want := range map[string]weir.Verdict{"8": weir.Accept, "7": weir.Reject} {
		got, err := instance.Test(weir.Sample{weir.Payload: `{"priority": ` + priority + `}`})
		if err != nil || got != want {
			t.Errorf("priority %s: got %v, %v; want %v", priority, got, err, want)
		}
	}
	if got, err := instance.Test(weir.Sample{weir.Payload: `{"urgency": 8}`}); err == nil {
		t.Errorf("no priority: got %v; want an error", got)
	}
}
