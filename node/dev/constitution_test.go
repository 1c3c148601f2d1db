package dev

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApplyConstitution_KeepsExampleFinder(t *testing.T) {
	check.E2E(t)
	dir := t.TempDir()
	document := check.Must(Open(dir, 1, 1))

	// This key sorts before the example's.
	own := strings.Repeat("0", 64)
	rules := check.Must(constitution.Default())
	rules.Finders = []string{own}

	f := check.Must(Start(t.Context(), Config{
		Dir:          dir,
		Document:     document,
		HTTP:         loopback + ":0",
		Log:          slog.New(slog.DiscardHandler),
		Constitution: rules,
	}))
	t.Cleanup(func() { check.NoError(t, f.Close()) })

	example := document.Constitution.Finders[0]
	check.Equal(t, f.Nodes[0].Document().Constitution.Finders, []string{own, example})
}

func TestAddExampleFinder_LeavesFullListUnchanged(t *testing.T) {
	check.E2E(t)
	var rules constitution.Constitution
	for i := range constitution.FindersMax {
		rules.Finders = append(rules.Finders, fmt.Sprintf("%064x", i))
	}

	f := &Federation{Config: Config{Dir: t.TempDir()}}
	got := check.Must(f.addExampleFinder(rules))

	check.Equal(t, got.Finders, rules.Finders)
}
