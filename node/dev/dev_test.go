package dev

import (
	"context"
	"log/slog"
	"strings"
	"testing"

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
