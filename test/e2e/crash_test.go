package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// failoverMax is the longest time in which a region may acknowledge nothing after it loses its leader, with the
// default timeouts.
const failoverMax = 5 * time.Second

// rotateNodes returns the nodes in another order for each submitter, so that every node receives proofs.
func rotateNodes(nodes []*Node, by int) []*Node {
	by %= len(nodes)
	return append(append([]*Node(nil), nodes[by:]...), nodes[:by]...)
}

func TestCrash_LeaderUnderLoad(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	const submitters = 6
	agents := make([]*workload.Agent, submitters)
	for i := range agents {
		agents[i] = r.Agent("agent-"+string(rune('a'+i)), &record, rotateNodes(r.Voters, i)...)
	}
	stop := startLoad(t, "load", 4, agents...)
	registered := record.Len()
	awaitAcked(t, &record, registered+100)

	leader := r.Leader()
	Await(t, "wait for proofs under way", func(context.Context) error {
		if record.Pending() < submitters/2 {
			return errors.New("too few")
		}
		return nil
	})
	underWay, before := record.Pending(), record.Len()
	killed := time.Now()
	leader.Kill()

	// Use a separate submitter, because the others may still wait for earlier proofs.
	probe := *agents[0]
	probe.Client = clientOf(t, r.Others(leader))
	mustAck(t, &probe, workload.OpenStep(r.Name, "probe"))
	first, ok := record.FirstSentAfter(killed)
	if !ok {
		t.Fatal("no acknowledgment of what was sent after the kill")
	}
	back := first.At.Sub(killed)
	logRecoveryTime(t, "A region whose leader is killed takes proofs again", back)
	t.Logf("%s was killed after %d acknowledgments with %d under way; the next one came after %v",
		leader.Name, before, underWay, back)
	if check.TooSlow(back, failoverMax) {
		t.Errorf("service was back after %v, at most %v is promised", back, failoverMax)
	}
	if now := r.Leader(); now == leader {
		t.Errorf("%s leads, which was killed", now.Name)
	}
	awaitAcked(t, &record, record.Len()+100)
	stop()

	leader.Start()
	leader.AwaitReady()
	acked := record.Acked()
	checkVoters(t, r.Voters, acked)
	checkRetries(t, r, acked)
	checkChains(t, r, acked)
	if got := record.Len(); got != len(acked) {
		t.Errorf("%d acknowledged after the retries, %d before", got, len(acked))
	}
	checkDisks(t, r, r.Voters, acked)
}

func clientOf(t *testing.T, nodes []*Node) *client.Client {
	t.Helper()
	var urls []string
	for _, n := range nodes {
		urls = append(urls, n.Ready.HTTP)
	}
	return Client(t, urls)
}

// checkRetries submits everything again. Each proof must get its first receipt.
func checkRetries(t *testing.T, r *Region, acked []workload.Acked) {
	t.Helper()
	envelopes := make([][]byte, len(acked))
	for i, a := range acked {
		envelopes[i] = a.Envelope.Canonical()
	}

	outcomes, err := r.Voters[1].Client().SubmitAll(t.Context(), envelopes)
	if err != nil {
		t.Fatal(err)
	}

	for i, o := range outcomes {
		if o.Receipt == nil || !o.Receipt.Repeated {
			t.Fatalf("the retry of %s got %+v", acked[i].Receipt.Digest, o)
		}

		again, first := *o.Receipt, acked[i].Receipt
		again.Repeated, first.Repeated = false, false                                         // the first one may itself be the result of a retry after the kill
		again.Finality, first.Finality = outcome.FinalityCommitted, outcome.FinalityCommitted // a certificate may have been made since
		x, errx := json.Marshal(again)
		y, erry := json.Marshal(first)
		if err := errors.Join(errx, erry); err != nil {
			t.Fatal(err)
		}
		if string(x) != string(y) {
			t.Errorf("the retry got\n%s\nand the first submission\n%s", x, y)
		}
	}
}

// checkChains checks that each session has its acknowledged steps in the order in which they were signed, and no
// others.
func checkChains(t *testing.T, r *Region, acked []workload.Acked) {
	t.Helper()
	last, nodes := map[string]outcome.Receipt{}, map[string]int64{}
	for _, a := range acked {
		id := a.Receipt.Session
		if id == "" {
			continue
		}
		if before, ok := last[id]; ok && (a.Envelope.Payload.StateHash != before.Digest || *a.Receipt.Index <= *before.Index) {
			t.Errorf("session %s: entry %d does not follow entry %d, which was signed before it",
				id, *a.Receipt.Index, *before.Index)
		}
		last[id] = a.Receipt
		nodes[id]++
	}

	c := clientOf(t, r.Voters)
	for id, want := range nodes {
		if s, err := c.Session(t.Context(), id); err != nil || s.Nodes != want || s.Last.Head != last[id].Digest {
			t.Errorf("session %s is %+v (%v), want %d steps up to %s", id, s, err, want, last[id].Digest)
		}
	}

	if len(nodes) == 0 {
		t.Error("no step of a session was acknowledged")
	}
}

func TestCrash_AllVoters(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	agents := []*workload.Agent{
		r.Agent("agent-a", &record, r.Voters...), r.Agent("agent-b", &record, rotateNodes(r.Voters, 1)...),
	}
	for round := range 2 {
		stop := startLoad(t, fmt.Sprintf("round-%d", round), 4, agents...)
		awaitAcked(t, &record, record.Len()+50)
		for _, v := range r.Voters {
			v.Kill()
		}

		Await(t, "wait for a proof that the killed region cannot answer", func(context.Context) error {
			return errUnless(record.Pending() > 0)
		})
		underWay := record.Pending()

		// Start the voters in reverse order. None of them must come first.
		for i := range r.Voters {
			r.Voters[len(r.Voters)-1-i].Start()
		}

		for _, v := range r.Voters {
			v.AwaitReady()
		}

		stop() // pending proofs are decided now
		t.Logf("round %d: %d acknowledged, %d were under way", round, record.Len(), underWay)
	}

	acked := record.Acked()
	checkVoters(t, r.Voters, acked)
	checkRetries(t, r, acked)
	checkChains(t, r, acked)
	checkDisks(t, r, r.Voters, acked)
}

// TestHungLeader_ServesNoStaleReads stops the leader's process, to simulate a machine that hangs, and continues it when
// there is a new leader. The old leader must not answer with old data.
func TestHungLeader_ServesNoStaleReads(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters...)
	w, err := agent.Open(t.Context(), "hung")
	if err != nil {
		t.Fatal(err)
	}

	old := r.Leader()
	if err := old.Process().Pause(); err != nil {
		t.Fatal(err)
	}

	agent.Client = clientOf(t, r.Others(old))
	began := time.Now()
	if _, err := w.Step(t.Context()); err != nil {
		t.Fatal(err)
	}

	back := time.Since(began)
	t.Logf("%s hung; the next acknowledgment came after %v", old.Name, back)
	if check.TooSlow(back, failoverMax) {
		t.Errorf("service was back after %v, at most %v is promised", back, failoverMax)
	}

	for range 20 {
		if _, err := w.Step(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if err := old.Process().Resume(); err != nil {
		t.Fatal(err)
	}

	// Ask at once, while it may still believe that it leads.
	once := old.Client(func(c *client.Config) { c.RetriesMax = -1 })
	s, err := once.Session(t.Context(), w.ID)
	var p *wire.Problem
	switch {
	case err == nil && s.Nodes != w.Nodes():
		t.Errorf("a linearizable read at the old leader gives %d nodes of %d", s.Nodes, w.Nodes())
	case err != nil && (!errors.As(err, &p) || p.Status != 503):
		t.Errorf("a linearizable read at the old leader: %v", err)
	}

	old.AwaitReady()
	checkVoters(t, r.Voters, record.Acked())
	checkDisks(t, r, r.Voters, record.Acked())
}
