package main

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/node/retention"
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
