package dev

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/federation"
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

func TestStart_UpgradesOnlyFirstDefault(t *testing.T) {
	check.E2E(t)
	for name, fateMin := range map[string]float64{"default": 0.95, "own": 0.9} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), HTTP: loopback + ":0", Log: slog.New(slog.DiscardHandler)}
			cfg.Document = check.Must(Open(cfg.Dir, 1, 1))

			old := cfg.Document.Constitution
			old.Thresholds.FateMin = fateMin
			old.Limits.HistoryDays = firstHistoryDays
			old.Rules = old.Rules[:len(old.Rules)-1]
			old.Labels = maps.Clone(old.Labels)
			delete(old.Labels, string(effect.Undeclared))

			f := check.Must(Start(t.Context(), cfg))
			_, err := f.applyConstitution(t.Context(), &old)
			check.NoError(t, err, f.Close())

			f = check.Must(Start(t.Context(), cfg))
			t.Cleanup(func() { check.NoError(t, f.Close()) })
			want := map[string]string{"default": cfg.Document.PolicyHash(), "own": old.PolicyHash()}
			check.Equal(t, f.Nodes[0].Document().PolicyHash(), want[name])
		})
	}
}

func TestAwaitDocument_WaitsOnlyForListedRegions(t *testing.T) {
	check.E2E(t)
	cfg := Config{Dir: t.TempDir(), HTTP: loopback + ":0", Log: slog.New(slog.DiscardHandler)}
	cfg.Document = check.Must(Open(cfg.Dir, 1, 1))
	f := check.Must(Start(t.Context(), cfg))
	t.Cleanup(func() { check.NoError(t, f.Close()) })

	// With this context, any wait fails.
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	check.NoError(t, f.awaitDocument(ended, cfg.Document), f.awaitVersion2(ended, cfg.Document))

	next := &federation.Document{Version: cfg.Document.Version + 1, Regions: cfg.Document.Regions}
	check.ErrorIs(t, f.awaitDocument(ended, next), context.Canceled)

	next.Regions = []federation.Region{{Name: "elsewhere"}}
	check.NoError(t, f.awaitDocument(ended, next))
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
