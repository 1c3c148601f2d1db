// Package procfs reads values from Linux's /proc. On other systems it finds none.
package procfs

import (
	"os"
	"strconv"
	"strings"
)

// Field returns the value of the first line "name: value" in a file below /proc, or "" if there is none.
func Field(file, name string) string {
	text, _ := os.ReadFile("/proc/" + file) //nolint:gosec // only Linux has the file
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// Bytes returns a [Field] with an amount of memory, or 0 if there is none.
func Bytes(file, name string) int64 {
	kib, _ := strconv.ParseInt(strings.TrimSuffix(Field(file, name), " kB"), 10, 64)
	return kib << 10
}
