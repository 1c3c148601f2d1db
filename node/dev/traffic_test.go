package dev

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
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
		agent, err := f.registerAgent(t.Context(), "a", e.id, e.owner, e.id+".key", e.team)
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

	// The rule on payments also objects to the undisclosed one, because no example agent is attended.
	want := []string{"hidden-effect", "false-prompt", "undisclosed", "rule-asks", "rule-denies", "breaker-open"}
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

// startFederation starts one region with one voter.
func startFederation(t *testing.T) *Federation {
	t.Helper()
	f, err := Start(t.Context(), smallConfig(t.TempDir()))
	check.NoError(t, err)
	t.Cleanup(func() { check.NoError(t, f.Close()) })
	return f
}

func TestReadReplica_JoinsWithoutOperator(t *testing.T) {
	check.E2E(t)
	f := startFederation(t)

	ctx, stop := context.WithCancel(t.Context())
	var replica sync.WaitGroup
	replica.Go(func() { _ = f.keepReadReplicaRunning(ctx, time.Millisecond) }) // it may be stopped while it starts
	defer replica.Wait()
	defer stop()

	check.Eventually(t, check.Patience, "the read replica has a grant and a data directory", func() bool {
		grants, _ := f.clients["a"].Grants(ctx)
		_, err := datadir.Open(filepath.Join(f.Dir, dirReadReplica))
		return err == nil && slices.ContainsFunc(grants, func(g wire.Grant) bool { return g.Role == string(grant.ReadReplica) })
	})
}

func TestResetAgent_RestoresReputation(t *testing.T) {
	check.E2E(t)
	f := startFederation(t)
	region := f.clients["a"]

	const id = "example-" + rogueID
	check.NoError(t, f.runExample(t.Context(), "a", instantExample(rogueID), time.Millisecond))
	before := check.Must(region.Agent(t.Context(), id)).Reputation
	check.NoError(t, f.resetAgent(t.Context(), "a", id))
	if after := check.Must(region.Agent(t.Context(), id)).Reputation; after <= before {
		t.Errorf("the reputation went from %v to %v, want it higher", before, after)
	}
}

// instantExample returns an example whose steps take no time.
func instantExample(id string) example {
	all := examples()
	e := all[slices.IndexFunc(all, func(e example) bool { return e.id == id })]
	for i := range e.steps {
		e.steps[i].took = 0
	}
	return e
}

var errInjected = errors.New("injected fault")

// failingTransport fails all requests after the first few.
type failingTransport struct{ remaining atomic.Int64 }

func (f *failingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if f.remaining.Add(-1) < 0 {
		return nil, errInjected
	}
	return http.DefaultTransport.RoundTrip(r)
}

// TestExamples_ReportUnreachableRegion lets the region fail after each request in turn.
func TestExamples_ReportUnreachableRegion(t *testing.T) {
	check.E2E(t)
	f := startFederation(t)

	for _, e := range examples() {
		t.Run(e.id, func(t *testing.T) {
			failEachRequest(t, f, instantExample(e.id))
		})
	}
}

func failEachRequest(t *testing.T, f *Federation, e example) {
	t.Helper()
	transport := &failingTransport{}
	region := check.Must(client.New(client.Config{
		URLs: []string{f.Nodes[0].HTTPAddress()}, RetriesMax: -1, HTTPClient: &http.Client{Transport: transport},
	}))
	defer region.Close()
	failing := &Federation{Config: f.Config, clients: map[string]*client.Client{"a": region}}

	for healthy := int64(0); ; healthy++ {
		transport.remaining.Store(healthy)
		id := fmt.Sprintf("%s-%d", e.id, healthy) // denials of earlier runs must not open its circuit breaker
		agent, err := failing.registerAgent(t.Context(), "a", id, e.owner, id+".key", e.team)
		if err == nil && e.team == supportTeam {
			err = failing.addExampleRules(t.Context(), "a")
		}
		if err == nil {
			err = e.runSession(t.Context(), region, agent, func(step, error) error { return nil })
		}

		if transport.remaining.Load() >= 0 {
			if err != nil || healthy == 0 {
				t.Errorf("without a fault: %v after %d requests", err, healthy)
			}
			return
		}
		if !errors.Is(err, errInjected) {
			t.Fatalf("with a fault after %d requests: got %v, want the fault", healthy, err)
		}
	}
}
