package commands

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/sim"
)

func TestBar_FitsTerminal(t *testing.T) {
	const columns = 80
	var screen strings.Builder
	b := newBar(&screen)
	b.useTerminal(func() int { return columns })

	b.show(sim.Progress{Phase: sim.PhaseBootstrap, Nodes: 400, NodesUp: 399, Waiting: strings.Repeat("a node ", 20)})
	b.clear()

	if !strings.Contains(screen.String(), "waiting for a node") {
		t.Fatalf("the bar drew %q, want what it waits for", screen.String())
	}
	for line := range strings.SplitSeq(screen.String(), "\r") {
		if width := utf8.RuneCountInString(line); width >= columns {
			t.Errorf("%q has %d columns, want fewer than %d", line, width, columns)
		}
	}
}
