package weir

import (
	"fmt"
	"os"
)

// The contract's log levels.
const (
	levelTrace uint32 = iota
	levelDebug
	levelInfo
	levelWarn
	levelError
)

// Logger writes to the extension's log. Its methods format their arguments as [fmt.Printf] does.
type Logger struct{}

// Log is the extension's logger. In a unit test, it writes to standard error.
var Log Logger

// Tracef logs at the level trace.
func (Logger) Tracef(format string, args ...any) { writeLog(levelTrace, fmt.Sprintf(format, args...)) }

// Debugf logs at the level debug.
func (Logger) Debugf(format string, args ...any) { writeLog(levelDebug, fmt.Sprintf(format, args...)) }

// Infof logs at the level info.
func (Logger) Infof(format string, args ...any) { writeLog(levelInfo, fmt.Sprintf(format, args...)) }

// Warnf logs at the level warn.
func (Logger) Warnf(format string, args ...any) { writeLog(levelWarn, fmt.Sprintf(format, args...)) }

// Errorf logs at the level error.
func (Logger) Errorf(format string, args ...any) { writeLog(levelError, fmt.Sprintf(format, args...)) }

// abort ends the instance. The host reports the last error line, which after a panic is part of a traceback.
func abort(reason string) {
	writeLog(levelError, reason)
	os.Exit(1)
}
