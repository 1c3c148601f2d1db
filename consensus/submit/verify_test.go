package submit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// gated is a queue that holds back its batches, so that a test can see which proofs share one.
type gated struct {
	*Queue
	gate chan struct{}

	mu      sync.Mutex
	batches [][]string // agent IDs of each batch
}

// newGated returns a queue that verifies one batch for each value in gate. If gate is nil, it does not hold back
// batches.
func newGated(workers int, gate chan struct{}) *gated {
	g := &gated{Queue: queueOver(alone(), Config{workers: workers}), gate: gate}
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

func (g *gated) seen() [][]string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.batches)
}

// submit submits proofs from a named source.
func (g *gated) submit(ctx context.Context, source string, raw ...[]byte) ([]Result, error) {
	return g.Queue.submit(ctx, sourceName{source, true}, raw, nil)
}

// submitOf submits proofs from an admitted source.
func (g *gated) submitOf(ctx context.Context, s *source, raw [][]byte) error {
	return g.commitAsLeader(ctx, &submission{raw: raw, source: s, done: make(chan struct{})})
}

// admitted returns a source with this many proofs on their way until the test ends.
func (g *gated) admitted(t *testing.T, name sourceName, proofs int) *source {
	t.Helper()
	s, err := g.admit(name, make([][]byte, proofs), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { g.release(s) })
	return s.source
}

// On an idle node, the caller verifies a single proof itself, without waiting.
func TestVerifyAloneIsInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(2, nil)
		verify := g.verifyBatch
		g.verifyBatch = func(envs []*pci.Envelope) []error {
			if !bytes.Contains(debug.Stack(), []byte("(*gated).submit")) {
				t.Error("verified on another goroutine")
			}
			return verify(envs)
		}

		for range 3 {
			if _, err := g.submit(t.Context(), "a", proofsOf("a", 1)...); err != nil {
				t.Fatal(err)
			}
		}

		if got := g.seen(); len(got) != 3 || g.busyWorkers != 0 {
			t.Errorf("batches %v, %d busy", got, g.busyWorkers)
		}
	})
}

// Proofs that would wait for a log entry anyway are verified together. A bad one among them is answered when the entry
// before is committed.
func TestProofsWaitBeforeTheyAreVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, commit := newGated(1, nil), make(chan struct{})
		g.cfg.Region().(*fakeRegion).on(func(context.Context, int) error { <-commit; return nil })
		var wg sync.WaitGroup
		submit := func(wantRejected bool, raw ...[]byte) {
			wg.Go(func() {
				if vs, err := g.submit(t.Context(), "a", raw...); err != nil || (vs[0].Reject != nil) != wantRejected {
					t.Errorf("got %+v, %v; want rejected: %v", vs, err, wantRejected)
				}
			})
			synctest.Wait()
		}

		submit(false, proofsOf("first", batchProofsMax)...)
		raw := proofsOf("later", 10)
		submit(true, forged(raw[0]))
		for _, one := range raw[1:] {
			submit(false, one)
		}

		if got := len(g.seen()); got != 1 {
			t.Errorf("%d batches while the first entry is being committed, want 1", got)
		}

		began := time.Now()
		close(commit)
		wg.Wait()
		if got := g.seen(); len(got) != 2 || len(got[1]) != len(raw) || time.Since(began) != 0 {
			t.Errorf("batches %v after %v, want the later proofs in one batch, at once", got, time.Since(began))
		}
	})
}

// While all workers are busy, single proofs are collected into batches.
func TestVerifyCoalescesUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(2, make(chan struct{}))
		var wg sync.WaitGroup
		const singles = 130
		for i := range singles {
			raw := proofsOf(fmt.Sprintf("agent-%d", i), 1)
			wg.Go(func() {
				vs, err := g.submit(t.Context(), fmt.Sprint(i), raw...)
				if err != nil || vs[0].Reject != nil || vs[0].Receipt.Digest != digestOf(t, raw[0]) {
					t.Errorf("proof %d: %+v, %v", i, vs, err)
				}
			})
			synctest.Wait()
		}

		close(g.gate)
		wg.Wait()

		// The first two were verified alone, because two workers were free. Then each worker took half of the waiting
		// proofs.
		got := g.seen()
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
func TestVerifySpreadsOverWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(4, make(chan struct{}))
		raw := proofsOf("a", 40)
		raw[17] = forged(raw[17])
		raw[33] = []byte("{")
		done := make(chan []Result, 1)
		go func() {
			vs, _ := g.submit(t.Context(), "a", raw...)
			done <- vs
		}()
		synctest.Wait()
		if got := len(g.seen()); got != 4 {
			t.Errorf("%d batches run at once on 4 workers", got)
		}

		close(g.gate)
		vs := <-done
		for i, v := range vs {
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
func TestVerifySourcesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(1, make(chan struct{}))
		var wg sync.WaitGroup
		flood := proofsOf("flood", ProofsMax)
		for range 4 {
			wg.Go(func() { _, _ = g.submit(t.Context(), "flood", flood...) })
		}

		synctest.Wait()
		quiet := proofsOf("quiet", 1)
		wg.Go(func() { _, _ = g.submit(t.Context(), "quiet", quiet...) })
		synctest.Wait()
		close(g.gate)
		wg.Wait()
		got := g.seen()
		at := slices.IndexFunc(got, func(b []string) bool { return slices.Contains(b, "quiet") })
		if at < 0 || at > 1 {
			t.Errorf("the quiet source's proof was in batch %d of %d", at, len(got))
		}
	})
}

// A source must not save up turns while it is idle.
func TestVerifyTurnsAreNotSavedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(1, make(chan struct{}))
		old, busy := g.admitted(t, sourceName{name: "old"}, 0), g.admitted(t, sourceName{name: "busy"}, 0)
		var wg sync.WaitGroup
		verify := func(s *source, id string, n int) {
			wg.Go(func() { _ = g.submitOf(t.Context(), s, proofsOf(id, n)) })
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
		got := g.seen()
		first := slices.IndexFunc(got, func(b []string) bool { return slices.Contains(b, "old") })
		second := slices.IndexFunc(got, func(b []string) bool { return slices.Contains(b, "second") })
		if second > first+1 {
			t.Errorf("old's turn was batch %d, and the other's only batch %d of %d", first, second, len(got))
		}
	})
}

// A source with debt must not share a batch with others, whether it is served first or not.
func TestVerifySuspectsAreAlone(t *testing.T) {
	for _, evilFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			g := newGated(1, make(chan struct{}, 10))
			g.gate <- struct{}{}
			if vs, err := g.submit(t.Context(), "evil", forged(proofsOf("evil", 1)[0])); err != nil || vs[0].Reject == nil {
				t.Fatalf("submitting a forged proof = %v, %v; want a rejection", vs, err)
			}
			if evilFirst {
				// Other sources have had higher costs since, so the bad one is served first.
				s := g.admitted(t, sourceName{name: "others"}, 0)
				for range 9 {
					g.gate <- struct{}{}
					if err := g.submitOf(t.Context(), s, proofsOf("others", batchProofsMin)); err != nil {
						t.Fatal(err)
					}
				}
			}

			var wg sync.WaitGroup

			// Keep the only worker busy until all proofs are waiting.
			wg.Go(func() { _, _ = g.submit(t.Context(), "first", proofsOf("first", 1)...) })
			synctest.Wait()
			for i := range 20 {
				for _, who := range []string{"evil", "good", "fine"} {
					raw := proofsOf(who, i+1)[i]
					wg.Go(func() { _, _ = g.submit(t.Context(), who, raw) })
					synctest.Wait()
				}
			}

			close(g.gate)
			wg.Wait()
			mixed := 0
			for _, b := range g.seen() {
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

// Debt must fall with time.
func TestVerifyForgives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := queueOver(alone(), Config{})

		// owe adds bad signatures to a source, if it is admitted.
		owe := func(name sourceName, bad int) error {
			s, err := q.admit(name, [][]byte{[]byte("x")}, nil)
			if err != nil {
				return err
			}
			s.source.addDebt(float64(bad), time.Now())
			q.release(s)
			return nil
		}

		client, node := sourceName{"a", true}, sourceName{"a", false}
		if err := owe(client, badSignaturesBurst+badSignaturesPerSec); err != nil {
			t.Fatal(err)
		}

		var over *region.OverloadedError
		if err := owe(client, 0); !errors.As(err, &over) || over.RetryAfter != time.Second {
			t.Fatalf("in debt: %v", err)
		}

		// A node that forwards proofs must never be refused because of its clients.
		for range 2 {
			if err := owe(node, 10*badSignaturesBurst); err != nil {
				t.Errorf("a peer was turned away: %v", err)
			}
		}

		<-time.After(over.RetryAfter)
		if err := owe(client, 0); err != nil {
			t.Fatalf("after the pause: %v", err)
		}
	})
}

func TestAdmitLimits(t *testing.T) {
	full := make([][]byte, ProofsMax)
	heavy := [][]byte{make([]byte, BytesMax)}
	for name, test := range map[string]struct {
		raw      [][]byte
		ofSource int // submissions that one source may have at the same time
		ofAll    int
	}{
		"proofs": {full, inFlightProofsMax / sourceShare / ProofsMax, inFlightProofsMax / ProofsMax},
		"bytes":  {heavy, inFlightBytesMax / sourceShare / BytesMax, inFlightBytesMax / BytesMax},
	} {
		turnedAway := 0
		q := queueOver(alone(), Config{Overloaded: func(proofs int) { turnedAway += proofs }})
		var admitted []*submission
		take := func(source string) error {
			s, err := q.admit(sourceName{name: source}, test.raw, nil)
			if err == nil {
				admitted = append(admitted, s)
			}
			return err
		}

		for s := range sourceShare {
			for i := range test.ofSource {
				if err := take(fmt.Sprint(s)); err != nil {
					t.Fatalf("%s: submission %d of source %d: %v", name, i, s, err)
				}
			}
			check.ErrorIs(t, take(fmt.Sprint(s)), region.ErrOverloaded, region.ErrNotCommitted)
		}

		check.ErrorIs(t, take("one more"), region.ErrOverloaded)
		if len(admitted) != test.ofAll || turnedAway != (sourceShare+1)*len(test.raw) {
			t.Errorf("%s: %d submissions were admitted, want %d, and %d proofs turned away",
				name, len(admitted), test.ofAll, turnedAway)
		}

		for _, s := range admitted {
			q.release(s)
		}

		if err := take("0"); err != nil {
			t.Errorf("%s: after all were released: %v", name, err)
		}

		q.release(admitted[len(admitted)-1])
		if len(q.sources) != 0 || q.admittedProofs != 0 || q.admittedBytes != 0 {
			t.Errorf("%s: %d sources, %d proofs, %d bytes are left", name, len(q.sources), q.admittedProofs, q.admittedBytes)
		}
	}
}

// The table of sources must stay within its limit, however many names there are.
func TestSourcesAreBounded(t *testing.T) {
	q := queueOver(alone(), Config{})
	for i := range sourcesMax + 100 {
		s, err := q.admit(sourceName{fmt.Sprint(i), true}, [][]byte{[]byte("x")}, nil)
		if err != nil {
			t.Fatal(err)
		}
		s.source.addDebt(1, time.Now())
		q.release(s)
	}

	if n := len(q.sources); n > sourcesMax+1 {
		t.Errorf("%d sources are remembered, at most %d and the common one", n, sourcesMax)
	}
}

// A caller that stops waiting must get an answer at once, and its proofs must not be verified.
func TestVerifyAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGated(1, make(chan struct{}))
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { _, _ = g.submit(t.Context(), "first", proofsOf("first", 1)...) })
		synctest.Wait()
		s := g.admitted(t, sourceName{"gone", true}, 1)
		s.addDebt(1, time.Now()) // even if a whole batch of a source with debt is dropped, the worker must continue
		wg.Go(func() {
			if err := g.submitOf(ctx, s, proofsOf("gone", 20)); !errors.Is(err, context.Canceled) || !errors.Is(err, region.ErrNotCommitted) {
				t.Errorf("abandoned submission = %v, want Canceled and ErrNotCommitted", err)
			}
		})

		synctest.Wait()
		wg.Go(func() { _, _ = g.submit(t.Context(), "last", proofsOf("last", 1)...) })
		synctest.Wait()
		cancel()
		synctest.Wait()
		close(g.gate)
		wg.Wait()
		for _, b := range g.seen() {
			if slices.Contains(b, "gone") {
				t.Errorf("batch %v has abandoned proofs", b)
			}
		}
	})
}
