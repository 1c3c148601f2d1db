// Package wrongclock runs a Go program with a test-controlled wall clock.
//
// Linux has no namespace for the wall clock, and Go programs ignore libfaketime. But time.Now adds a constant to the
// system's seconds. This package changes that constant in a copy of the program, and later in the running process. All
// libraries see the wrong time, while timers and the monotonic clock stay correct, as when NTP sets a clock.
//
// It skips the test except on linux/amd64. File timestamps are not affected.
package wrongclock

import (
	"bytes"
	"debug/elf"
	"debug/gosym"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// epochSeconds is the constant in time.Now: the seconds from 1885 to 1970.
const epochSeconds = 2682288000

// Program is a copy of a program with a wrong clock.
type Program struct {
	Path string

	address int64 // of the constant in a process
}

// Copy copies a program. The copy's clock is ahead by whole seconds, from -80 to 50 years.
func Copy(t testing.TB, path string, ahead time.Duration) *Program {
	t.Helper()
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		t.Skip("a wrong clock needs linux/amd64") //nolint:forbidigo // it changes machine code
	}

	image, err := os.ReadFile(path) //nolint:gosec // a test names it
	if err != nil {
		t.Fatal(err)
	}
	offset, address, err := locate(image)
	if err != nil {
		t.Fatalf("find the clock of %s: %v", path, err)
	}
	copy(image[offset:], constant(ahead))

	// A process that forks now would inherit the open file, and Linux runs no file that is open for writing.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()

	program := &Program{Path: filepath.Join(t.TempDir(), filepath.Base(path)), address: address}
	if err := os.WriteFile(program.Path, image, 0o700); err != nil { //nolint:gosec // it is a program
		t.Fatal(err)
	}
	return program
}

// Set changes the clock of a process that runs the program and descends from the test. 0 makes it right.
func (p *Program) Set(t testing.TB, pid int, ahead time.Duration) {
	t.Helper()
	memory, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer memory.Close()

	if _, err := memory.WriteAt(constant(ahead), p.address); err != nil {
		t.Fatalf("set the clock of process %d: %v", pid, err)
	}
}

func constant(ahead time.Duration) []byte {
	return binary.LittleEndian.AppendUint32(nil, uint32(epochSeconds+ahead/time.Second)) //nolint:gosec // see Copy
}

// locate returns the place of the constant in the file and in memory. It also works for a stripped program.
func locate(image []byte) (offset, address int64, err error) {
	file, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return 0, 0, err
	}
	text := file.Section(".text")
	lines := file.Section(".gopclntab")
	if file.Type != elf.ET_EXEC || text == nil || lines == nil {
		return 0, 0, errors.New("it is not a Go program with fixed addresses")
	}

	table, err := gosym.NewTable(nil, gosym.NewLineTable(image[lines.Offset:][:lines.Size], goText(file, text)))
	if err != nil {
		return 0, 0, err
	}
	now := table.LookupFunc("time.Now")
	if now == nil {
		return 0, 0, errors.New("it has no time.Now")
	}

	start := now.Entry - text.Addr + text.Offset
	code := image[start:][:now.End-now.Entry]
	if bytes.Count(code, constant(0)) != 1 {
		return 0, 0, errors.New("this version of Go compiles time.Now differently: adapt package wrongclock")
	}

	at := int64(bytes.Index(code, constant(0)))
	return int64(start) + at, int64(now.Entry) + at, nil //nolint:gosec // places in a program are small
}

// goText returns the address of the first Go function. An external linker puts C code before it.
func goText(file *elf.File, text *elf.Section) uint64 {
	symbols, _ := file.Symbols() // a stripped program has none
	for _, symbol := range symbols {
		if symbol.Name == "runtime.text" {
			return symbol.Value
		}
	}
	return text.Addr
}
