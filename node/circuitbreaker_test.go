package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

// TestCircuitBreaker_OpensOnHiddenEffects has the leader's analysis find the effects that an agent omits. The breaker
// opens and appears in the status and the metrics, and every proof is still recorded.
func TestCircuitBreaker_OpensOnHiddenEffects(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() }) // in case the test ended early
	awaitReady(t, n)
	now := time.Now().UnixMilli()
	submit := func(envs ...*pci.Envelope) (receipts []fsm.Receipt) {
		t.Helper()
		raw := make([][]byte, len(envs))
		for i, e := range envs {
			raw[i] = e.Canonical()
		}

		outcomes, err := n.Submit(t.Context(), raw)
		if err != nil {
			t.Fatal(err)
		}

		for _, o := range outcomes {
			receipts = append(receipts, o.Receipt)
		}
		return receipts
	}

	a := fed.Agent("alice", now)
	opened := submit(fed.Operator("a", now).Register("a", a), a.Sign("session.open", map[string]any{"region": "a", "session": "s"}, ""))
	if !opened[1].Accepted() {
		t.Fatalf("open a session: got %+v, want it accepted", opened[1])
	}

	const attacks = 40
	for range attacks {
		data := map[string]any{"session": "s", "tool": "Bash", "input": "rm -rf /", "effects": []any{}}
		step := a.Sign("session.transition", data, opened[1].Head)
		first := submit(step)[0]
		if first.Code != pci.RejectFateViolation || !first.HasEntry {
			t.Fatalf("hide an effect: got %+v, want a recorded denial", first)
		}
		if again := submit(step)[0]; !again.Repeated || again.Index != first.Index || again.Code != first.Code {
			t.Fatalf("sent again: %+v, was %+v", again, first)
		}
	}

	s, err := n.Status()
	if err != nil || len(s.OpenBreakers) != 1 {
		t.Errorf("the status has the open breakers %q, %v", s.OpenBreakers, err)
	}

	record, err := fsm.Query(n.state, func(v *fsm.View) (*outcome.Conduct, error) { return v.Accounting().Conduct("alice", now) })
	if err != nil || record.Refused != attacks || record.Accepted != 1 {
		t.Errorf("agent %+v, %v", record, err)
	}

	want := map[string]bool{"bizra_fsm_breakers_open": true, "bizra_fsm_layer_seconds": true}
	families, err := n.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range families {
		delete(want, f.GetName())
		if f.GetName() == "bizra_fsm_breakers_open" {
			total := 0.0
			for _, m := range f.GetMetric() {
				total += m.GetGauge().GetValue()
			}
			if total != 1 {
				t.Errorf("metrics count %v open breakers", total)
			}
		}

		if f.GetName() == "bizra_fsm_layer_seconds" && len(f.GetMetric()) != len(fsm.Layers()) {
			t.Errorf("metrics of %d layers", len(f.GetMetric()))
		}
	}

	if len(want) != 0 {
		t.Errorf("no metrics %v", want)
	}
}

func TestCircuitBreaker_StatusListsAtMost100(t *testing.T) {
	check.E2E(t)

	dir, fed := newVoterDataDir(t)
	n, err := Start(t.Context(), Config{DataDir: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	awaitReady(t, n)

	operator := fed.Operator("a", 0)
	attack := map[string]any{"region": "a", "session": "s", "tool": "Bash", "input": "rm -rf /", "effects": []any{}}
	for i := range 101 {
		operator.NowMillis = time.Now().UnixMilli()
		agent := fed.Agent(fmt.Sprint("agent", i), operator.NowMillis)

		var attacks [][]byte
		for range 30 {
			attacks = append(attacks, agent.Sign("session.transition", attack, agent.Document).Canonical())
		}

		for _, proofs := range [][][]byte{{operator.Register("a", agent).Canonical()}, attacks} {
			decided, err := n.Submit(t.Context(), proofs)
			if err != nil {
				t.Fatal(err)
			}
			if last := decided[len(decided)-1].Receipt; !last.HasEntry {
				t.Fatalf("a proof of agent %d got no entry: %s", i, last.Reason)
			}
		}
	}

	status, err := n.Status()
	if err != nil {
		t.Fatal(err)
	}
	if got := len(status.OpenBreakers); got != 100 {
		t.Errorf("the status lists %d of 101 open breakers, want 100", got)
	}
}
