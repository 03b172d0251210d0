package weir

import (
	"fmt"
	"math"
	"time"
)

// Verdict is a filter's decision on one message. The zero value is valid only beside an error.
type Verdict uint64

// The low byte of a verdict is the contract's code plus one. The other bytes hold the delay.
const (
	// Accept delivers the message, unless another filter decides otherwise.
	Accept Verdict = iota + 1
	// Reject acknowledges the message for this subscription without delivering it.
	Reject
	reschedule
)

// AcceptIf returns [Accept] if the condition is true, and [Reject] otherwise.
func AcceptIf(condition bool) Verdict {
	if condition {
		return Accept
	}
	return Reject
}

// Reschedule evaluates the message again after a delay, which is cut to whole milliseconds and at most 49 days.
func Reschedule(delay time.Duration) Verdict {
	return reschedule | Verdict(min(max(delay.Milliseconds(), 0), math.MaxUint32))<<8
}

// String returns the verdict's name, with the delay if it has one.
func (v Verdict) String() string {
	switch {
	case v == Accept:
		return "accept"
	case v == Reject:
		return "reject"
	case v.reschedules():
		return fmt.Sprintf("reschedule in %d ms", v.delayMillis())
	}
	return fmt.Sprintf("Verdict(%d)", uint64(v))
}

func (v Verdict) valid() bool         { return v == Accept || v == Reject || v.reschedules() }
func (v Verdict) reschedules() bool   { return v&0xff == reschedule }
func (v Verdict) delayMillis() uint32 { return uint32(v >> 8) }
func (v Verdict) code() byte          { return byte(v) - 1 }
