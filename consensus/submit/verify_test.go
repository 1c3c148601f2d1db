package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
)

// gatedQueue is a queue that holds back its batches, so that a test can see which proofs share one.
type gatedQueue struct {
	*Queue
	gate chan struct{}

	mu      sync.Mutex
	batches [][]string // agent IDs of each batch
}

// newGatedQueue returns a queue that verifies one batch for each value in gate. If gate is nil, it does not hold back
// batches.
func newGatedQueue(workers int, gate chan struct{}) *gatedQueue {
	g := &gatedQueue{Queue: newLeaderQueue(newSingleVoterRegion(), Config{workers: workers}), gate: gate}
	g.verifyBatch = func(envs []*pci.Envelope) []error {
		var ids []string
		for _, e := range envs {
			ids = append(ids, e.Sender.AgentID)
		}

		g.mu.Lock()
		g.batches = append(g.batches, ids)
		g.mu.Unlock()
		if gate != nil {
			<-gate
		}
		return pci.VerifyBatch(envs)
	}

	return g
}

func (g *gatedQueue) verifiedBatches() [][]string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.batches)
}

// submit submits proofs from a named source.
func (g *gatedQueue) submit(ctx context.Context, source string, raw ...[]byte) ([]Result, error) {
	return g.Queue.submit(ctx, sourceName{source, true}, raw, nil)
}

// submitFrom submits proofs from an admitted source.
func (g *gatedQueue) submitFrom(ctx context.Context, s *source, raw [][]byte) error {
	return g.commitAsLeader(ctx, &submission{raw: raw, source: s, done: make(chan struct{})})
}

// admitSource returns a source with this many proofs in flight until the test ends.
func (g *gatedQueue) admitSource(t *testing.T, name sourceName, proofs int) *source {
	t.Helper()
	s, err := g.admit(name, make([][]byte, proofs), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.release(s) })
	return s.source
}

// On an idle node, the caller verifies a single proof itself, without waiting.
func TestVerify_RunsInlineOnIdleNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(2, nil)
		verify := g.verifyBatch
		g.verifyBatch = func(envs []*pci.Envelope) []error {
			if !bytes.Contains(debug.Stack(), []byte("(*gatedQueue).submit")) {
				t.Error("verified on another goroutine")
			}
			return verify(envs)
		}

		for range 3 {
			if _, err := g.submit(t.Context(), "a", newProofsOfAgent("a", 1)...); err != nil {
				t.Fatal(err)
			}
		}

		if got := g.verifiedBatches(); len(got) != 3 || g.busyWorkers != 0 {
			t.Errorf("batches %v, %d busy", got, g.busyWorkers)
		}
	})
}

// Proofs that would wait for a log entry anyway are verified together. A bad one among them is rejected when the
// previous entry is committed.
func TestVerify_WaitsUntilEntryIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, commit := newGatedQueue(1, nil), make(chan struct{})
		g.cfg.Region().(*fakeRegion).setProposeHook(func(context.Context, int) error { <-commit; return nil })
		var wg sync.WaitGroup
		submit := func(wantRejected bool, raw ...[]byte) {
			wg.Go(func() {
				if results, err := g.submit(t.Context(), "a", raw...); err != nil || (results[0].Reject != nil) != wantRejected {
					t.Errorf("got %+v, %v; want rejected: %v", results, err, wantRejected)
				}
			})
			synctest.Wait()
		}

		submit(false, newProofsOfAgent("first", batchProofsMax)...)
		raw := newProofsOfAgent("later", 10)
		submit(true, withBadSignature(raw[0]))
		for _, one := range raw[1:] {
			submit(false, one)
		}

		if got := len(g.verifiedBatches()); got != 1 {
			t.Errorf("%d batches while the first entry is being committed, want 1", got)
		}

		began := time.Now()
		close(commit)
		wg.Wait()
		if got := g.verifiedBatches(); len(got) != 2 || len(got[1]) != len(raw) || time.Since(began) != 0 {
			t.Errorf("batches %v after %v, want the later proofs in one batch, at once", got, time.Since(began))
		}
	})
}

// While all workers are busy, single proofs are collected into batches.
func TestVerify_CoalescesUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(2, make(chan struct{}))
		var wg sync.WaitGroup
		const singles = 130
		for i := range singles {
			raw := newProofsOfAgent(fmt.Sprintf("agent-%d", i), 1)
			wg.Go(func() {
				results, err := g.submit(t.Context(), fmt.Sprint(i), raw...)
				if err != nil || results[0].Reject != nil || results[0].Receipt.Digest != digestOf(t, raw[0]) {
					t.Errorf("proof %d: %+v, %v", i, results, err)
				}
			})
			synctest.Wait()
		}

		close(g.gate)
		wg.Wait()

		// The first two were verified alone, because two workers were free. Then each worker took half of the waiting
		// proofs.
		got := g.verifiedBatches()
		if len(got[0]) != 1 || len(got[1]) != 1 {
			t.Errorf("the first two batches are %v", got[:2])
		}
		if len(got) > 2+6 {
			t.Errorf("%d proofs took %d batches", singles, len(got))
		}

		for _, b := range got {
			if len(b) > batchProofsMax {
				t.Errorf("a batch of %d", len(b))
			}
		}
	})
}

// A large submission is divided among all workers, in batches of at most batchProofsMax.
func TestVerify_SpreadsOverWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(4, make(chan struct{}))
		raw := newProofsOfAgent("a", 40)
		raw[17] = withBadSignature(raw[17])
		raw[33] = []byte("{")
		done := make(chan []Result, 1)
		go func() {
			results, _ := g.submit(t.Context(), "a", raw...)
			done <- results
		}()
		synctest.Wait()
		if got := len(g.verifiedBatches()); got != 4 {
			t.Errorf("%d batches run at once on 4 workers", got)
		}

		close(g.gate)
		results := <-done
		for i, v := range results {
			switch {
			case i == 17 && (v.Reject == nil || v.Reject.Code != pci.RejectSignature), i == 33 && (v.Reject == nil || v.Reject.Code != pci.RejectSchema):
				t.Errorf("proof %d: %+v", i, v)
			case i != 17 && i != 33 && (v.Reject != nil || v.Receipt.Digest != digestOf(t, raw[i])):
				t.Errorf("proof %d: %+v", i, v)
			}
		}
	})
}

// A source with many proofs must not block the single proof of another one.
func TestVerify_SourcesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(1, make(chan struct{}))
		var wg sync.WaitGroup
		flood := newProofsOfAgent("flood", ProofsMax)
		for range 4 {
			wg.Go(func() { _, _ = g.submit(t.Context(), "flood", flood...) })
		}

		synctest.Wait()
		quiet := newProofsOfAgent("quiet", 1)
		wg.Go(func() { _, _ = g.submit(t.Context(), "quiet", quiet...) })
		synctest.Wait()
		close(g.gate)
		wg.Wait()
		got := g.verifiedBatches()
		at := slices.IndexFunc(got, func(b []string) bool { return slices.Contains(b, "quiet") })
		if at < 0 || at > 1 {
			t.Errorf("the quiet source's proof was in batch %d of %d", at, len(got))
		}
	})
}

// A source must not save up turns while it is idle.
func TestVerify_IdleSourceGainsNoCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(1, make(chan struct{}))
		old, busy := g.admitSource(t, sourceName{name: "old"}, 0), g.admitSource(t, sourceName{name: "busy"}, 0)
		var wg sync.WaitGroup
		verify := func(s *source, id string, n int) {
			wg.Go(func() { _ = g.submitFrom(t.Context(), s, newProofsOfAgent(id, n)) })
			synctest.Wait()
		}
		verify(busy, "busy", ProofsMax)
		for range ProofsMax / batchProofsMax {
			g.gate <- struct{}{}
			synctest.Wait()
		}

		verify(busy, "first", 1)
		verify(old, "old", ProofsMax)
		verify(busy, "second", 1)
		close(g.gate)
		wg.Wait()
		got := g.verifiedBatches()
		first := slices.IndexFunc(got, func(b []string) bool { return slices.Contains(b, "old") })
		second := slices.IndexFunc(got, func(b []string) bool { return slices.Contains(b, "second") })
		if second > first+1 {
			t.Errorf("old's turn was batch %d, and the other's only batch %d of %d", first, second, len(got))
		}
	})
}

// A source with debt must not share a batch with others, whether it is served first or not.
func TestVerify_IsolatesSourceWithDebt(t *testing.T) {
	for _, evilFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			g := newGatedQueue(1, make(chan struct{}, 10))
			g.gate <- struct{}{}
			if results, err := g.submit(t.Context(), "evil", withBadSignature(newProofsOfAgent("evil", 1)[0])); err != nil || results[0].Reject == nil {
				t.Fatalf("submitting a forged proof = %v, %v; want a rejection", results, err)
			}
			if evilFirst {
				// Other sources have had higher costs since, so the bad one is served first.
				s := g.admitSource(t, sourceName{name: "others"}, 0)
				for range 9 {
					g.gate <- struct{}{}
					if err := g.submitFrom(t.Context(), s, newProofsOfAgent("others", batchProofsMin)); err != nil {
						t.Fatal(err)
					}
				}
			}

			var wg sync.WaitGroup

			// Keep the only worker busy until all proofs are waiting.
			wg.Go(func() { _, _ = g.submit(t.Context(), "first", newProofsOfAgent("first", 1)...) })
			synctest.Wait()
			for i := range 20 {
				for _, who := range []string{"evil", "good", "fine"} {
					raw := newProofsOfAgent(who, i+1)[i]
					wg.Go(func() { _, _ = g.submit(t.Context(), who, raw) })
					synctest.Wait()
				}
			}

			close(g.gate)
			wg.Wait()
			mixed := 0
			for _, b := range g.verifiedBatches() {
				if slices.Contains(b, "evil") && (len(b) > suspectProofsMax || slices.ContainsFunc(b, func(id string) bool { return id != "evil" })) {
					t.Errorf("batch %v", b)
				}
				if slices.Contains(b, "good") && slices.Contains(b, "fine") {
					mixed++
				}
			}

			if mixed == 0 {
				t.Error("sources in good standing did not share a batch either: this shows nothing")
			}
		})
	}
}

// A caller that stops waiting must get an error at once, and its proofs must not be verified.
func TestVerify_SkipsAbandonedProofs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(1, make(chan struct{}))
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _, _ = g.submit(t.Context(), "first", newProofsOfAgent("first", 1)...) })
		synctest.Wait()
		s := g.admitSource(t, sourceName{"gone", true}, 1)
		s.addDebt(1, time.Now()) // even if a whole batch of a source with debt is dropped, the worker must continue
		wg.Go(func() {
			if err := g.submitFrom(ctx, s, newProofsOfAgent("gone", 20)); !errors.Is(err, context.Canceled) || !errors.Is(err, region.ErrNotCommitted) {
				t.Errorf("abandoned submission = %v, want Canceled and ErrNotCommitted", err)
			}
		})

		synctest.Wait()
		wg.Go(func() { _, _ = g.submit(t.Context(), "last", newProofsOfAgent("last", 1)...) })
		synctest.Wait()
		cancel()
		synctest.Wait()
		close(g.gate)
		wg.Wait()
		for _, b := range g.verifiedBatches() {
			if slices.Contains(b, "gone") {
				t.Errorf("batch %v has abandoned proofs", b)
			}
		}
	})
}

func TestVerify_LimitsMemoryAttachmentSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 1, 0, nil)
		c.setLeader(0)
		longest := strings.Repeat("é", memory.TextMax/2)

		for text, wantRefused := range map[string]bool{longest: false, longest + "x": true} {
			attached := attachment.Attachment{Text: text}
			digest, _ := attached.Digest()
			proof := c.agent.Sign(action.MemoryStore, map[string]any{"text": digest.Fields()}, "")
			raw := attachment.Join(proof.Canonical(), []attachment.Attachment{attached})

			got, err := c.queues[0].Submit(t.Context(), [][]byte{raw})
			if err != nil || (got[0].Reject != nil) != wantRefused {
				t.Errorf("a memory of %d bytes got %+v, %v; want a refusal: %t", len(text), got, err, wantRefused)
			}
		}
	})
}

func TestVerify_NoBatchIsDueWithoutProofs(t *testing.T) {
	for _, closed := range []bool{false, true} {
		q := newLeaderQueue(newSingleVoterRegion(), Config{workers: 1})
		q.closed = closed
		if q.isBatchDue() {
			t.Errorf("empty queue, closed is %v: a batch is due, want none so that the workers end", closed)
		}
	}
}

func TestVerify_OneProofUsesOneWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGatedQueue(4, nil)
		g.busyWorkers = 4
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := g.submit(t.Context(), "a", newProofsOfAgent("a", 1)...); err != nil {
				t.Error(err)
			}
		})
		synctest.Wait()

		g.Queue.mu.Lock()
		g.busyWorkers = 0
		g.startWorkers()
		if g.busyWorkers != 1 {
			t.Errorf("%d workers started for one waiting proof, want 1", g.busyWorkers)
		}
		g.Queue.mu.Unlock()
		wg.Wait()
	})
}

func TestVerify_OnlyBadSignatureCostsExtra(t *testing.T) {
	valid := newProofsOfAgent("a", 1)[0]
	for name, c := range map[string]struct {
		raw   []byte
		extra float64
	}{"valid": {valid, 0}, "malformed": {[]byte("{"), 0}, "forged": {withBadSignature(valid), badSignatureCost}} {
		synctest.Test(t, func(t *testing.T) {
			g := newGatedQueue(1, nil)
			from := g.admitSource(t, sourceName{"a", true}, 1)
			err := g.submitFrom(t.Context(), from, [][]byte{c.raw})
			if want := proofCost(c.raw) + c.extra; err != nil || from.servedCost != want {
				t.Errorf("a %s proof costs %v (%v), want %v", name, from.servedCost, err, want)
			}
		})
	}
}

func TestMayAdopt_RequiresOperatorOrRecoveryKey(t *testing.T) {
	recovery := fsmtest.Key("recovery")
	fed := fsmtest.New(2, 1, func(d *federation.Document) { d.Regions[0].RecoveryKey = recovery.Public() })
	operator := fed.Operator("a", startMillis)
	q := newLeaderQueue(newSingleVoterRegion(), Config{Access: p2p.NewAccess(p2p.AccessConfig{Region: "a"})})

	if q.mayAdopt(operator.Sign(action.FederationAdopt, fed.Adopts(), "")) {
		t.Error("a node that knows no operators yet takes a document, want it dropped")
	}
	if err := q.cfg.Access.SetDocument(fed.Document); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name   string
		sender *fsmtest.Sender
		action string
		want   bool
	}{
		{"an operator", operator, action.FederationAdopt, true},
		{"an operator", operator, action.FederationApprove, true},
		{"an operator", operator, action.AgentRegister, false},
		{"the recovery key", fed.Keyholder(recovery, startMillis), action.FederationAdopt, true},
		{"another region's operator", fed.Operator("b", startMillis), action.FederationAdopt, false},
	} {
		if got := q.mayAdopt(c.sender.Sign(c.action, fed.Adopts(), "")); got != c.want {
			t.Errorf("%s by %s: mayAdopt returns %v, want %v", c.action, c.name, got, c.want)
		}
	}
}
