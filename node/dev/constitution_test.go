package dev

import (
	"log/slog"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApplyConstitution_KeepsExampleFinder(t *testing.T) {
	check.E2E(t)
	dir := t.TempDir()
	document := check.Must(Open(dir, 1, 1))

	f := check.Must(Start(t.Context(), Config{
		Dir:          dir,
		Document:     document,
		HTTP:         loopback + ":0",
		Log:          slog.New(slog.DiscardHandler),
		Constitution: check.Must(constitution.Default()),
	}))
	t.Cleanup(func() { check.NoError(t, f.Close()) })

	active := f.Nodes[0].Document()
	check.Equal(t, active.Version, document.Version+1)
	check.Equal(t, active.Constitution.Finders, document.Constitution.Finders)
}
