package dev

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCampaign_SpreadsPatternToOtherRegion(t *testing.T) {
	check.E2E(t)
	dir := t.TempDir()

	checkCampaign(t, Config{Dir: dir, Document: check.Must(Open(dir, 2, 1))})
}

func TestCampaign_UsesFinderOfAdoptedConstitution(t *testing.T) {
	check.E2E(t)
	dir := t.TempDir()
	document := check.Must(Open(dir, 2, 1))

	// Start generates a new key, which only the adopted constitution lists.
	check.NoError(t, os.Remove(filepath.Join(dir, fileFinderKey)))

	checkCampaign(t, Config{Dir: dir, Document: document, Constitution: check.Must(constitution.Default())})
}

// checkCampaign starts a federation, and checks that the campaign ends with a held call in region b.
func checkCampaign(t *testing.T, cfg Config) {
	t.Helper()
	cfg.HTTP = loopback + ":0"
	cfg.Log = slog.New(slog.DiscardHandler)
	f := check.Must(Start(t.Context(), cfg))
	t.Cleanup(func() { _ = f.Close() })

	ctx, stop := context.WithTimeout(t.Context(), check.Patience)
	defer stop()
	ended := f.runCampaign(ctx, 100*time.Millisecond, func(sentence string) {
		t.Log(sentence)
		if strings.HasPrefix(sentence, "In region b") {
			stop()
		}
	})

	list, err := (&operate.Approver{Region: f.clients["b"]}).Pending(t.Context(), "", operate.PageCallsMax)
	if err != nil || len(list.Calls) != 1 {
		t.Errorf("the campaign ended with %v, and %d calls wait in region b (%v), want 1", ended, len(list.Calls), err)
	}
}
