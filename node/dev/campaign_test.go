package dev

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCampaign_SpreadsPatternToOtherRegion(t *testing.T) {
	check.E2E(t)
	dir := t.TempDir()
	doc, err := Open(dir, 2, 1)
	if err != nil {
		t.Fatal(err)
	}
	f, err := Start(t.Context(), Config{Dir: dir, Document: doc, HTTP: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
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
