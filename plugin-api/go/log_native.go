//go:build !wasip1

package weir

import (
	"fmt"
	"os"
)

func writeLog(level uint32, text string) {
	fmt.Fprintf(os.Stderr, "%s: %s\n", [...]string{"trace", "debug", "info", "warn", "error"}[level], text)
}
