package dev

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/test/kit/check"
)

// lineWriter passes each record of a log to a function.
type lineWriter func(line string)

func (w lineWriter) Write(line []byte) (int, error) {
	w(string(line))
	return len(line), nil
}

func TestStart_SaysWhyItWaitsForAnotherVoter(t *testing.T) {
	check.E2E(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	// The region has three voters, but only the first one starts.
	dir := t.TempDir()
	document := check.Must(Open(dir, 1, 3))
	document.Regions[0].Voters = document.Regions[0].Voters[:1]

	stopAtNotice := lineWriter(func(line string) {
		if strings.Contains(line, "still waiting") && strings.Contains(line, "a-1 is not ready") {
			cancel()
		}
	})
	log := slog.New(slog.NewTextHandler(stopAtNotice, nil))

	_, err := Start(ctx, Config{Dir: dir, Document: document, HTTP: loopback + ":0", Log: log})
	check.ErrorIs(t, err, context.Canceled)
}

func TestStart_VotersKeepEveryEntry(t *testing.T) {
	check.E2E(t)
	cfg := Config{Dir: t.TempDir(), HTTP: loopback + ":0", Log: slog.New(slog.DiscardHandler)}
	cfg.Document = check.Must(Open(cfg.Dir, 1, 1))
	f := check.Must(Start(t.Context(), cfg))
	t.Cleanup(func() { check.NoError(t, f.Close()) })

	check.Equal(t, check.Must(f.Nodes[0].Status()).Retention.KeepDays, 0)

	// Sessions expire as they do in production.
	want := check.Must(constitution.Default()).Limits.HistoryDays
	check.Equal(t, f.Nodes[0].Document().Constitution.Limits.HistoryDays, want)
}
