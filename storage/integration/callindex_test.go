package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCallIndex_FollowsLedgerAcrossRestartAndRebuild records calls at a real node and finds them in its index.
func TestCallIndex_FollowsLedgerAcrossRestartAndRebuild(t *testing.T) {
	check.E2E(t)

	n, c := startNode(t)
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	signer := client.Sender{Key: key, AgentID: "ada.builder"}
	r, err := c.OpenSession(t.Context(), "s1", signer)
	if err != nil {
		t.Fatal(err)
	}

	do := func(command string, effects []effect.Effect, result error) *outcome.Receipt {
		t.Helper()
		receipt, err := r.Do(t.Context(), client.Action{
			Tool: "use_bash", Description: "A call of a test.", Effects: effects,
			Input: map[string]any{"command": command},
		}, func(context.Context) error { return result })
		if receipt == nil {
			t.Fatal(err)
		}
		return receipt
	}

	failure := errors.New("exit status 1")
	do("go test", []effect.Effect{{Does: "run", What: "code", Where: "project"}}, nil)
	do("make", []effect.Effect{{Does: "run", What: "code", Where: "project"}}, failure)
	do("rm -rf ~", []effect.Effect{{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}}, nil)
	edits := []effect.Effect{{Does: "delete", What: "edits", Where: "project", Whole: true, Lost: true}}
	waits, request, err := c.WithApproval(t.Context(), client.Action{
		Tool: "use_bash", Effects: edits, Input: map[string]any{"tool": "Bash"},
	}, signer)
	if err != nil {
		t.Fatal(err)
	}
	if receipt, _ := r.Do(t.Context(), waits, func(context.Context) error { return nil }); receipt == nil {
		t.Fatal("the request has no receipt")
	}

	// The steps after "make" were denied, so its result has not arrived yet.
	want := []string{"held uncommitted-work", "denied home-or-system", "allowed", "allowed  done"}
	waitForCalls(t, c, want)
	scores, err := c.Calls("").Scores(t.Context(), time.Now().Add(-time.Hour), time.Now().Add(time.Hour), 24*time.Hour)
	if err != nil || len(scores) != 1 || scores[0].Calls != 4 || scores[0].Composite == nil || scores[0].Transparency != nil {
		t.Errorf("the averages are %+v (%v), want a product, four calls and no transparency", scores, err)
	}
	request = check.Must(c.Request(t.Context(), signer.AgentID, request.Call, nil))
	operator := client.Operator(n.Operator)
	check.Must(c.Approve(t.Context(), client.GrantFor(request, time.Now().Add(time.Hour)), operator))

	// An approval changes no verdict.
	waitForCalls(t, c, want)
	a, err := c.Calls("").List(t.Context(), wire.CallQuery{By: operator.AgentID})
	if err != nil || len(a.Calls) != 1 || a.Calls[0].RequestState != outcome.RequestApproved {
		t.Fatalf("the calls that the operator approved: %+v, %v; want the held one", a, err)
	}

	one, err := c.Calls("").Get(t.Context(), a.Calls[0].ID)
	if err != nil || one.Digest != a.Calls[0].Digest {
		t.Errorf("call %s: %+v, %v", a.Calls[0].ID, one, err)
	}
	if _, err := c.Calls("").Get(t.Context(), "0"); !errors.Is(err, wire.ErrNotFound) {
		t.Errorf("the call of the first entry: %v, want ErrNotFound", err)
	}

	// After a restart, the index continues where it was.
	if err := errors.Join(n.Down(), n.Up(t.Context())); err != nil {
		t.Fatal(err)
	}

	do("go vet", []effect.Effect{{Does: "run", What: "code", Where: "project"}}, nil)
	if err := r.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	want[2] = "allowed  failed"
	want = append([]string{"allowed  done"}, want...)
	waitForCalls(t, c, want)

	// If the index is deleted, it is rebuilt from the ledger.
	for _, suffix := range []string{"", "-wal", "-shm"} {
		if err := os.Remove(filepath.Join(n.DataDir(), datadir.FileCallIndex+suffix)); err != nil {
			t.Fatal(err)
		}
	}

	waitForCalls(t, c, want)
	if _, err := os.Stat(filepath.Join(n.DataDir(), datadir.FileCallIndex)); err != nil {
		t.Error(err)
	}
}

// TestCallIndex_MatchesResultsOfChainedCalls: each result directly follows its call in the ledger, and the index reads
// both at once.
func TestCallIndex_MatchesResultsOfChainedCalls(t *testing.T) {
	check.E2E(t)

	_, c := startNode(t, fsmtest.Lenient)
	var want []string
	for s := range 2 {
		r, err := c.OpenSession(t.Context(), fmt.Sprint("s", s), client.Sender{
			Key:     fsmtest.Key("builder"),
			AgentID: "ada.builder",
		})
		for i := 0; i < 130 && err == nil; i++ {
			failed := i%10 == 9
			want = append(want, map[bool]string{false: "done", true: "failed"}[failed])
			err = r.Add(client.FinishedAction{Failed: failed, Action: client.Action{
				Tool:        "use_bash",
				Description: "A call of a test.",
				Effects:     []effect.Effect{{Does: "run", What: "code", Where: "project"}},
				Input:       map[string]any{"command": fmt.Sprint("go test ./part", i)},
			}})
		}

		if err == nil {
			_, err = r.Flush(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	a, err := c.Calls("").List(t.Context(), wire.CallQuery{After: 1, Limit: len(want)})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, call := range a.Calls {
		got = append(got, call.Result)
	}

	if !slices.Equal(got, want) {
		t.Errorf("the results are %q, want %q", got, want)
	}
}

// TestCallIndex_IgnoresClaimedPerson: an agent claims in its proof that another person is responsible for it.
func TestCallIndex_IgnoresClaimedPerson(t *testing.T) {
	check.E2E(t)

	n, c := startNode(t)
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	do := func(signer client.Sender, action string, data map[string]any) {
		t.Helper()
		v, err := pci.FromGo(data)
		if err != nil {
			t.Fatal(err)
		}

		proof, err := c.Complete(t.Context(), &client.Payload{Action: action, Data: v}, signer)
		if err == nil {
			_, err = c.Submit(t.Context(), proof.Submission())
		}
		if err != nil {
			t.Fatalf("%s: %v", action, err)
		}
	}

	do(client.Operator(n.Operator), "agent.register", map[string]any{
		"region": "a", "agent_id": "eve.builder", "agent_type": "PAT", "owner": "eve",
		"public_key": fmt.Sprintf("%x", key.Public()),
	})
	eve := client.Sender{Key: key, AgentID: "eve.builder"}
	if _, err := c.OpenSession(t.Context(), "s1", eve); err != nil {
		t.Fatal(err)
	}

	home := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true, Lost: true}
	do(eve, "session.transition", map[string]any{
		"session": "s1",
		"to":      "computing",
		"tool":    "use_bash",
		"input":   map[string]any{"tool": "Bash"},
		"effects": []any{home.Fields()},
		"meta":    map[string]any{"description": "A call of a test.", "person": "ada"},
	})

	waitForCalls(t, c, []string{"denied home-or-system"})
	if a, err := c.Calls("").List(t.Context(), wire.CallQuery{}); err != nil || a.Calls[0].Person != "eve" {
		t.Errorf("the call is %+v (%v), want that eve is responsible for it", a, err)
	}
}

func startNode(t *testing.T, change ...func(*federation.Document)) (*nodetest.Node, *client.Client) {
	t.Helper()
	n, err := nodetest.Start(t.Context(), change...)
	if err != nil {
		t.Fatal(err)
	}

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Close()
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})

	return n, c
}

// waitForCalls waits until the index has calls with these decisions, rules and results, the latest first.
func waitForCalls(t *testing.T, c *client.Client, want []string) {
	t.Helper()
	var got []string
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	for range 1000 {
		<-tick.C
		a, err := c.Calls("").List(t.Context(), wire.CallQuery{})
		if err != nil {
			t.Fatal(err)
		}

		got = nil
		for _, c := range a.Calls {
			got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s %s", c.Verdict, c.Rule, c.Result)))
		}

		if strings.Join(got, "\n") == strings.Join(want, "\n") {
			return
		}
	}

	t.Fatalf("the index has %q, want %q", got, want)
}
