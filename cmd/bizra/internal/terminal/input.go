package terminal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"
)

// ErrInterrupted reports Ctrl-C at a prompt. Every command asks its questions before it changes anything.
var ErrInterrupted = errors.New("interrupted: no changes were made")

// NewInput returns a reader of standard input. A read ends when ctx does. Without that, Ctrl-C would have no effect
// until the user presses Enter, because no signal ends a read from a terminal.
func NewInput(ctx context.Context, file *os.File) io.Reader { return input{file, ctx} }

type input struct {
	file *os.File
	ctx  context.Context //nolint:containedctx // io.Reader has no context
}

func (in input) Fd() uintptr { return in.file.Fd() }

func (in input) Read(p []byte) (int, error) {
	type result struct {
		data []byte
		err  error
	}
	read := make(chan result, 1)
	go func() { // ends with the process, if the read does not
		data := make([]byte, len(p)) // p belongs to the caller after an interruption
		n, err := in.file.Read(data)
		read <- result{data[:n], err}
	}()

	select {
	case r := <-read:
		return copy(p, r.data), r.err
	case <-in.ctx.Done():
		return 0, context.Cause(in.ctx)
	}
}

const lineBytesMax = 1 << 10

// ReadLine reads one line, byte by byte, because the next line may be the reply to the next question.
func ReadLine(r io.Reader) (string, error) {
	var line []byte
	b := make([]byte, 1)
	for len(line) < lineBytesMax {
		n, err := r.Read(b)
		if n == 1 && b[0] == '\n' {
			return string(line), nil
		}

		line = append(line, b[:n]...)
		if errors.Is(err, io.EOF) && len(line) > 0 {
			return string(line), nil
		}
		if err != nil {
			return "", err
		}
	}

	return "", fmt.Errorf("input exceeds the limit of %d bytes", lineBytesMax)
}

// IsTerminal reports whether r reads from a terminal.
func IsTerminal(r io.Reader) bool {
	f, ok := r.(interface{ Fd() uintptr })
	return ok && term.IsTerminal(int(f.Fd()))
}

// ReadPassphrase reads a passphrase from the terminal, even if standard input is redirected. It turns off echo
// before it shows the prompt. After Ctrl-C, it returns [ErrInterrupted].
func ReadPassphrase(text string) ([]byte, error) {
	tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot prompt for the passphrase: run this command in a terminal (%w)", err)
	}
	defer tty.Close()

	before, err := term.MakeRaw(int(tty.Fd()))
	if err != nil {
		return nil, fmt.Errorf("failed to read the passphrase: %w", err)
	}

	passphrase, err := term.NewTerminal(tty, "").ReadPassword(text)
	rerr := term.Restore(int(tty.Fd()), before)
	// EOF means that the user pressed Ctrl-C, which sends no signal while echo is off.
	if errors.Is(err, io.EOF) && rerr == nil {
		fmt.Fprintln(tty)
		return nil, ErrInterrupted
	}
	if err := errors.Join(err, rerr); err != nil {
		return nil, fmt.Errorf("failed to read the passphrase: %w", err)
	}
	return []byte(passphrase), nil
}
