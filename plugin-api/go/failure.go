package weir

import (
	"errors"
	"fmt"
	"path"
	"runtime"
	"strings"
)

const maxFrames = 32

// tracedError is an error that knows where it was created.
type tracedError struct {
	error
	callers []uintptr
}

func (e tracedError) Unwrap() error { return e.error }

// Errorf is [fmt.Errorf], but the log shows the line that created the error. For other errors, it shows the
// first line of Judge.
func Errorf(format string, args ...any) error {
	return tracedError{fmt.Errorf(format, args...), callers()}
}

// locate appends a source location to an error: its own, or else that of the function at entry.
func locate(err error, entry uintptr) error {
	if traced, ok := errors.AsType[tracedError](err); ok {
		return withLocation(err, frames(traced.callers))
	}
	file, line := runtime.FuncForPC(entry).FileLine(entry)
	return withLocation(err, []runtime.Frame{{File: file, Line: line}})
}

// recoverInto turns a panic into an error and logs its traceback. It must be deferred.
func recoverInto(err *error) {
	cause := recover()
	if cause == nil {
		return
	}
	stack := frames(callers())
	traceback := "traceback:"
	for _, frame := range stack {
		traceback += fmt.Sprintf("\n  %s at %s:%d", frame.Function, frame.File, frame.Line)
	}
	writeLog(levelWarn, traceback)
	*err = withLocation(fmt.Errorf("panic: %v", cause), stack)
}

// withLocation appends the innermost location in the main package, or else the innermost of all.
func withLocation(err error, stack []runtime.Frame) error {
	if len(stack) == 0 {
		return err
	}
	location := stack[0]
	for _, frame := range stack {
		if strings.HasPrefix(frame.Function, "main.") {
			location = frame
			break
		}
	}
	return fmt.Errorf("%w (%s:%d)", err, path.Base(location.File), location.Line)
}

func callers() []uintptr {
	addresses := make([]uintptr, maxFrames)
	return addresses[:runtime.Callers(2, addresses)]
}

// frames resolves addresses, and omits those of the runtime and the SDK.
func frames(addresses []uintptr) []runtime.Frame {
	var stack []runtime.Frame
	for all, more := runtime.CallersFrames(addresses), true; more; {
		var frame runtime.Frame
		frame, more = all.Next()
		owner, _, _ := strings.Cut(frame.Function, ".")
		if owner != "runtime" && owner != "weir" && strings.HasSuffix(frame.File, ".go") {
			stack = append(stack, frame)
		}
	}
	return stack
}
