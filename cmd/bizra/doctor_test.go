package main

import (
	"context"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
)

// TestDoctor_ReportsInterruptOnly checks that Ctrl-C is not reported as a fault of an agent CLI.
func TestDoctor_ReportsInterruptOnly(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_HOME", "")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var out strings.Builder
	run(ctx, []string{"doctor", "--cli", "claude"}, strings.NewReader(""), &out, &out)
	if want := "bizra: " + terminal.ErrInterrupted.Error() + "\n"; out.String() != want {
		t.Errorf("an interrupted doctor printed %q, want %q", out.String(), want)
	}
}

// interrupter is a user who presses Ctrl-C at the first output.
type interrupter struct {
	strings.Builder
	cancel context.CancelFunc
}

func (w *interrupter) Write(p []byte) (int, error) {
	w.cancel()
	return w.Builder.Write(p)
}

// TestDoctor_AnnouncesCheckBeforeRunningIt: the line comes before the check, so the user can still interrupt it.
func TestDoctor_AnnouncesCheckBeforeRunningIt(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("HOME", t.TempDir())
	t.Setenv("BIZRA_HOME", "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	var out strings.Builder
	errOut := &interrupter{cancel: cancel}
	run(ctx, []string{"doctor", "--cli", "claude", dir}, strings.NewReader(""), &out, errOut)
	want := "checking Claude Code in " + dir + "; this can take up to 90 s\nbizra: " + terminal.ErrInterrupted.Error() + "\n"
	if errOut.String() != want || out.Len() > 0 {
		t.Errorf("doctor printed %q and, on stderr, %q; want only %q on stderr", out.String(), errOut.String(), want)
	}
}
