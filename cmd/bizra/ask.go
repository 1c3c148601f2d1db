package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"
)

// Every command asks its questions before it changes anything.
var errInterrupted = errors.New("interrupted: nothing changed")

// input is standard input. A read ends when the program is interrupted. Without that, Ctrl-C would have no effect until
// the user presses Enter, because no signal ends a read from a terminal.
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

// confirm asks a yes-or-no question. An empty answer means otherwise.
func confirm(cmd *cobra.Command, question string, otherwise bool) (bool, error) {
	choice := "[y/N]"
	if otherwise {
		choice = "[Y/n]"
	}

	fmt.Fprintf(cmd.ErrOrStderr(), "%s %s ", question, choice)
	answer, err := readLine(cmd.InOrStdin())
	if cmd.Context().Err() != nil {
		fmt.Fprintln(cmd.ErrOrStderr()) // the question has no line break
		return false, errInterrupted
	}
	if err != nil {
		return false, fmt.Errorf("read the answer: %w", err)
	}

	answer = strings.ToLower(strings.TrimSpace(answer))
	if answer == "" {
		return otherwise, nil
	}
	return answer == "y" || answer == "yes", nil
}

// agree asks the user to confirm something, unless yes is set. Without a terminal, it returns unattended.
func agree(cmd *cobra.Command, yes bool, question string, unattended error) (bool, error) {
	if yes {
		return true, nil
	}
	if !isTerminal(cmd.InOrStdin()) {
		return false, unattended
	}
	return confirm(cmd, question, false)
}

const answerBytesMax = 1 << 10

// readLine reads byte by byte, because the next line may answer the next question.
func readLine(r io.Reader) (string, error) {
	var line []byte
	b := make([]byte, 1)
	for len(line) < answerBytesMax {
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

	return "", fmt.Errorf("it has more than %d bytes", answerBytesMax)
}

func isTerminal(r io.Reader) bool {
	f, ok := r.(interface{ Fd() uintptr })
	return ok && term.IsTerminal(int(f.Fd()))
}

// askPassphrase reads a passphrase from the terminal, even if standard input is redirected. It turns off echo before it
// shows the question.
func askPassphrase(text string) ([]byte, error) {
	tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("there is no terminal to ask you for the passphrase: run the command in one (%w)", err)
	}
	defer tty.Close()

	before, err := term.MakeRaw(int(tty.Fd()))
	if err != nil {
		return nil, fmt.Errorf("ask for the passphrase: %w", err)
	}

	passphrase, err := term.NewTerminal(tty, "").ReadPassword(text)
	rerr := term.Restore(int(tty.Fd()), before)
	// EOF means that the user pressed Ctrl-C, which sends no signal while echo is off.
	if errors.Is(err, io.EOF) && rerr == nil {
		fmt.Fprintln(tty)
		return nil, errInterrupted
	}
	if err := errors.Join(err, rerr); err != nil {
		return nil, fmt.Errorf("ask for the passphrase: %w", err)
	}
	return []byte(passphrase), nil
}
