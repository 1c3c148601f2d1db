package dev

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestExamples_GetExpectedVerdicts runs one session of each example agent. The region must refuse the steps that expect
// it, and no others.
func TestExamples_GetExpectedVerdicts(t *testing.T) {
	check.E2E(t)

	n, err := nodetest.Start(t.Context(), func(d *federation.Document) { d.Regions[0].Market = marketRules() })
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop()

	dir := t.TempDir()
	c, err := client.New(client.Config{URLs: []string{n.URL}, RetriesMax: retriesMax})
	if err := errors.Join(err, os.Mkdir(filepath.Join(dir, "operators"), 0o700), n.Operator.Save(filepath.Join(dir, "operators", "a.key"))); err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	f := &Federation{Config: Config{Dir: dir}, clients: map[string]*client.Client{"a": c}}
	if err := f.addExampleRules(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	for _, e := range examples() {
		agent, err := f.register(t.Context(), "a", e.id, e.owner, e.id+".key", e.team)
		for i := range e.steps {
			e.steps[i].took = 0
		}

		if err == nil {
			err = e.runSession(t.Context(), c, agent, func(s step, refusal error) error {
				if r, refused := errors.AsType[*pci.Reject](refusal); refused && r.Code != s.refused || !refused && s.refused != pci.Success {
					t.Errorf("%s, step %+v: got %v, want %v", e.id, s, refusal, s.refused)
				}
				return nil
			})
		}

		if err != nil {
			t.Fatalf("%s: %v", e.id, err)
		}
	}

	// The rule on payments also objects to the undisclosed one, because no example agent may click.
	want := []string{"hidden-effect", "false-click", "undisclosed", "rule-asks", "rule-denies", "breaker-open"}
	if got := failedScores(t, c, rogueID); !slices.Equal(got, want) {
		t.Errorf("the rogue's calls failed FATE for %v, want %v", got, want)
	}
}

// failedScores returns the distinct reasons for which an agent's calls failed FATE, in the order of the ledger.
func failedScores(t *testing.T, c *client.Client, agent string) (reasons []string) {
	t.Helper()
	for index := 1; ; index++ {
		entry, err := c.Entry(t.Context(), strconv.Itoa(index), "")
		if errors.Is(err, wire.ErrNotFound) {
			return reasons
		}
		if err != nil {
			t.Fatal(err)
		}
		if entry.AgentID != agent || entry.Receipt.Fate == nil {
			continue
		}

		for _, score := range entry.Receipt.Fate.Scores.All() {
			if score.Value == 0 && !slices.Contains(reasons, string(score.Reason)) {
				reasons = append(reasons, string(score.Reason))
			}
		}
	}
}
