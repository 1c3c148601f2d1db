package node

import (
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// A node in whole: what a failing agent runs into is shown everywhere, and the flood stays out of the log.
func TestLimitedAgentIsShownAndHeldBack(t *testing.T) {
	check.E2E(t)

	dir, fed := newHome(t)
	n, err := Start(t.Context(), Config{Home: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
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

	var first fsm.Receipt // a refusal on record
	var refused *pci.Envelope
	const burst = 10 // proposals of a limited agent that the leader accepts at once
	counts := map[string]int{}
	for range 60 { // each a batch of its own, so that the queue learns of the breaker between them
		step := a.Sign("session.transition", map[string]any{"session": "s", "to": "active"}, opened[1].Head)
		before := n.RaftStatus().LastIndex
		r := submit(step)[0]
		switch {
		case r.Code == pci.RejectFateViolation:
			counts["refused"]++
			first, refused = r, step
		case r.Code == pci.RejectRateLimited && n.RaftStatus().LastIndex > before:
			counts["limited"]++
		case r.Code == pci.RejectRateLimited: // it took no place in Raft's log
			counts["held back"]++
		default:
			t.Fatalf("submit as a limited agent: unexpected receipt %+v", r)
		}
	}

	if counts["refused"] < 12 || counts["limited"] < burst/2 || counts["held back"] < 10 {
		t.Errorf("of 60 proofs %v", counts)
	}

	// A recorded proof gets its receipt again, as often as it is sent.
	for range 2 * burst {
		if again := submit(refused)[0]; !again.Repeated || again.Index != first.Index || again.Code != first.Code {
			t.Fatalf("sent again: %+v, was %+v", again, first)
		}
	}

	s, err := n.Status()
	if err != nil || s.Breakers.Throttled+s.Breakers.Muted != 1 {
		t.Errorf("status %+v, %v", s.Breakers, err)
	}

	record, err := fsm.Query(n.state, func(v *fsm.View) (*outcome.Conduct, error) { return v.Conduct("alice") })
	if err != nil || record.Refused != int64(counts["refused"]) || record.Accepted != 1 || record.Breaker == outcome.Clear || record.DecidedAt == 0 || record.PassRate > 0.6 {
		t.Errorf("agent %+v, %v", record, err)
	}

	want := map[string]bool{"bizra_fsm_agents_limited": true, "bizra_fsm_layer_seconds": true}
	families, err := n.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	for _, f := range families {
		delete(want, f.GetName())
		if f.GetName() == "bizra_fsm_agents_limited" {
			total := 0.0
			for _, m := range f.GetMetric() {
				total += m.GetGauge().GetValue()
			}
			if total != 1 {
				t.Errorf("metrics count %v limited agents", total)
			}
		}

		if f.GetName() == "bizra_fsm_layer_seconds" && len(f.GetMetric()) != len(fsm.Layers()) {
			t.Errorf("metrics of %d layers", len(f.GetMetric()))
		}
	}

	if len(want) != 0 {
		t.Errorf("no metrics %v", want)
	}

	// A new leader limits these agents even before the next decision of a breaker.
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}

	again, err := Start(t.Context(), Config{Home: dir, Listen: []string{"/ip4/127.0.0.1/tcp/0"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = again.Close() })
	check.Eventually(t, check.Patience, "one agent is throttled after a restart", func() bool {
		return again.queue.Limited() == 1
	})
}
