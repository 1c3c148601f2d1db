package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

func TestErase_ReportsIncompleteOnPrunedNode(t *testing.T) {
	check.E2E(t)
	t.Setenv("BIZRA_HOME", t.TempDir())

	days := []int{256, 1, 1, 1, 1}
	options := nodetest.Options{DaysAgo: len(days), Configure: nodetest.WithRetention(2, retention.NoArchive)}
	voter, err := nodetest.StartWith(t.Context(), options, fsmtest.ShortHistory)
	check.NoError(t, err)
	defer voter.Stop()

	for _, sessions := range days {
		_, err := voter.PassDay(t.Context(), sessions)
		check.NoError(t, err)
	}

	t.Setenv("BIZRA_NODE", voter.URL)
	key := filepath.Join(t.TempDir(), "operator.key")
	check.NoError(t, keyfile.Save(voter.Operator, key))
	erase := func(args ...string) (stdout string) {
		t.Helper()
		var out, notes strings.Builder
		args = slices.Concat([]string{"ledger", "erase", "--yes", "--operator-key", key}, args)
		code := run(t.Context(), args, strings.NewReader(""), &out, &notes)
		if code == root.ExitOK || !strings.Contains(notes.String(), "are pruned") {
			t.Errorf("bizra %v exits with %d and %q, want an error about pruned entries", args, code, &notes)
		}
		return out.String()
	}

	if out := erase("--call", "5"); out != "" {
		t.Errorf("for a pruned call, erase prints %q, want no order", out)
	}
	if out := erase("--agent", "agent-1"); !strings.Contains(out, "the erasure may be incomplete") {
		t.Errorf("erase prints %q, want that it may be incomplete", out)
	}

	var shown struct {
		Index      int64  `json:"index"`
		Incomplete string `json:"incomplete"`
	}
	check.NoError(t, json.Unmarshal([]byte(erase("--agent", "agent-2", "--json")), &shown))
	if shown.Index == 0 || shown.Incomplete == "" {
		t.Errorf("erase --json prints %+v, want the order's entry, and why it is incomplete", shown)
	}
}

// onPreview is a standard error that calls a function when it gets the preview of an erasure.
type onPreview func()

func (do onPreview) Write(text []byte) (int, error) {
	if bytes.Contains(text, []byte("This permanently erases")) {
		do()
	}
	return len(text), nil
}

func TestErase_CoversDecisionDuringPreview(t *testing.T) {
	check.E2E(t)
	t.Setenv("BIZRA_HOME", t.TempDir())
	t.Chdir(t.TempDir())

	voter, err := nodetest.Start(t.Context(), fsmtest.Lenient, fsmtest.Rules)
	check.NoError(t, err)
	defer voter.Stop()

	t.Setenv("BIZRA_NODE", voter.URL)
	check.NoError(t, keyfile.Save(voter.Operator, "operator.key"))
	check.NoError(t, keyfile.Save(fsmtest.Key("bot"), "bot.key"))
	bizra := func(notes io.Writer, args ...string) int {
		return run(t.Context(), args, strings.NewReader(""), io.Discard, notes)
	}
	bizra(t.Output(), "session", "open", "s", "--key", "bot.key")
	bizra(t.Output(), "session", "step", "s", "--key", "bot.key", "--command", "git reset --hard", "--ask")

	region := check.Must(client.New(client.Config{URLs: []string{voter.URL}}))
	defer region.Close()
	pending, _, err := region.InboxPage(t.Context(), client.InboxQuery{}, 1)
	if err != nil || len(pending) != 1 {
		t.Fatalf("the inbox has %v (%v), want one request", pending, err)
	}

	var rejection string
	reasons := func() int { return len(check.Must(region.Attachments(t.Context(), rejection, ""))) }
	reject := onPreview(func() {
		receipt := check.Must(region.Reject(t.Context(), &pending[0], "not for Ada", client.Operator(voter.Operator)))
		rejection = receipt.Digest
		if reasons() != 1 {
			t.Fatal("the voter has not stored the reason")
		}
	})

	call := fmt.Sprint(pending[0].Entry)
	if code := bizra(reject, "ledger", "erase", "--call", call, "--operator-key", "operator.key", "--yes"); code != 0 {
		t.Fatalf("erase exits with %d, want 0", code)
	}
	check.Eventually(t, check.Patience, "the reason is erased", func() bool { return reasons() == 0 })
}
