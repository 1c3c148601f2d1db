package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testregion"
)

// expiredSessions is large enough that pruning takes several batches.
const expiredSessions = 3*ledger.TileWidth + 10

// newExpiredRegion returns a region in which all but the last few entries are before the horizon, and its first
// checkpoint. The first 600 entries have a checkpoint each.
func newExpiredRegion(t *testing.T) (*testregion.Region, *entry.UnsignedCheckpoint) {
	t.Helper()
	r := testregion.NewShortHistory(t, "a")
	oldest := r.CertifyNextDay(1)

	agent := r.Fed.Agent("busy", r.Now)
	for r.Machine.Size() < expiredSessions {
		r.Accept(agent.Sign(action.SessionOpen, fsmrig.OpenData(fmt.Sprint("s", r.Machine.Size())), ""))
		if r.Machine.Size() <= 600 {
			r.Apply(r.Fed.Certify(r.Seal()))
		}
	}

	for range 3 {
		r.CertifyNextDay(1)
	}
	return r, oldest
}

func TestHasProofs_FindsOnlyRetainedEntries(t *testing.T) {
	r, _ := newExpiredRegion(t)
	agent := r.Fed.Agent("busy", r.Now)
	retained := agent.Sign(action.SessionOpen, fsmrig.OpenData("retained"), "")
	unsent := agent.Sign(action.SessionOpen, fsmrig.OpenData("unsent"), "")
	r.Accept(retained)

	oldest, err := r.View().Entry(1)
	mustSucceed(t, err)
	hasProof := func(proof *pci.Envelope) bool {
		found, err := r.View().HasProofs([]*pci.Envelope{proof})
		mustSucceed(t, err)
		return found[0]
	}
	if !hasProof(oldest.Envelope) {
		t.Error("before pruning, the oldest proof is not found")
	}

	mustSucceed(t, r.Machine.Prune(t.Context(), math.MaxInt64))
	if hasProof(oldest.Envelope) {
		t.Error("a pruned proof is found")
	}
	if !hasProof(retained) {
		t.Error("a retained proof is not found")
	}
	if hasProof(unsent) {
		t.Error("a proof that was never submitted is found")
	}
}

// failAfterStore fails after a number of commits.
type failAfterStore struct {
	store.Store
	commits int
}

func (s *failAfterStore) Commit(writes []store.Write) error {
	s.commits--
	if s.commits < 0 {
		return store.ErrClosed
	}
	return s.Store.Commit(writes)
}

func TestPrune_ResumesAfterEachCommit(t *testing.T) {
	r, _ := newExpiredRegion(t)
	cfg := fsm.Config{Region: "a"}

	starts := 0
	for done := false; !done; starts++ {
		m, err := fsm.Open(&failAfterStore{r.Store, 1}, cfg)
		mustSucceed(t, err)
		err = m.Prune(t.Context(), math.MaxInt64)
		done = err == nil
		if starts > 20 {
			t.Fatalf("pruning has not ended after %d starts: %v", starts, err)
		}
		mustSucceed(t, m.Close(), fsm.Check(t.Context(), r.Store, cfg, fsmrig.NoProgress))

		if err := m.Prune(t.Context(), 0); !errors.Is(err, fsm.ErrNoState) {
			t.Fatalf("pruning a closed machine: %v, want ErrNoState", err)
		}
	}
	if starts < 5 {
		t.Errorf("pruning took %d commits, want one for the series, and two each for seals and sessions", starts)
	}

	records := map[string]int{}
	mustSucceed(t, r.Store.Scan(nil, nil, func(key, _ []byte) error {
		records[string(key[:1])]++
		return nil
	}))
	for prefix, want := range map[string]int{"E": 13, "R": 13, "U": 13, "N": 13, "Z": 4, "C": 4} {
		if records[prefix] != want {
			t.Errorf("%d records with prefix %s are left, want %d", records[prefix], prefix, want)
		}
	}
}

func TestPrune_PrunedCheckpointIsNotMistakenForAnother(t *testing.T) {
	r, oldest := newExpiredRegion(t)
	before := r.View()
	certifyAgain := func() []*attestation.Result {
		return []*attestation.Result{r.Apply(r.Fed.Certify(oldest)).Attested, r.Apply(fsm.EncodeCertify(1, nil)).Attested}
	}

	want := certifyAgain()
	mustSucceed(t, r.Machine.Prune(t.Context(), math.MaxInt64))
	if got := certifyAgain(); !reflect.DeepEqual(got, want) {
		t.Errorf("old certificates give %+v and %+v, but gave %+v and %+v", got[0], got[1], want[0], want[1])
	}

	v := r.View()
	for size := range r.Machine.Size() + 2 {
		want, _ := before.CheckpointFrom(size)
		got, err := v.CheckpointFrom(size)
		if gone := size < 600; gone != errors.Is(err, merkle.ErrPruned) || !gone && got != want {
			t.Fatalf("the seal from %d entries is %d, %v; it was %d", size, got, err, want)
		}
	}

	_, sealErr := v.CheckpointAt(oldest.Number)
	_, certificateErr := v.Certificate(oldest.Number)
	_, entryErr := v.Entry(1)
	for _, err := range []error{sealErr, certificateErr, entryErr} {
		if !errors.Is(err, merkle.ErrPruned) || errors.Is(err, fsm.ErrNotFound) {
			t.Errorf("reading what was pruned: %v, want only ErrPruned", err)
		}
	}

	// The hashes stay, an open view keeps its entries, and a late certificate does not stop the replica.
	_, err1 := v.Ledger().ConsistencyProof(oldest.Size, r.Machine.Size())
	_, err2 := before.Entry(1)
	_, err3 := r.Machine.ApplyCertificate(r.Certify(oldest))
	mustSucceed(t, err1, err2, err3)
}

func TestPrune_StopsAtHorizonAndCertificate(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	expectFirst := func(when string, want int64) {
		mustSucceed(t, r.Machine.Prune(t.Context(), math.MaxInt64))
		if first, err := r.View().Ledger().First(); err != nil || first != want {
			t.Fatalf("%s, the first entry is %d, %v; want %d", when, first, err, want)
		}
	}

	r.CertifyNextDay(ledger.TileWidth)
	expectFirst("before the horizon has moved", 0)

	for _, sessions := range []int{ledger.TileWidth, 1, 1, 1} {
		r.Now += fsmtest.DayMillis
		agent := r.Fed.Agent("uncertified", r.Now)
		for range sessions {
			r.Accept(agent.Sign(action.SessionOpen, fsmrig.OpenData(fmt.Sprint("s", r.Machine.Size())), ""))
		}
	}
	expectFirst("with one of two expired tiles certified", ledger.TileWidth)

	r.CertifyNextDay(1)
	expectFirst("with both certified", 2*ledger.TileWidth)
}

// hookContext calls onErr whenever pruning checks the context, which it does between batches.
type hookContext struct {
	context.Context //nolint:containedctx // it is a context
	onErr           func()
}

func (c hookContext) Err() error {
	c.onErr()
	return nil
}

func TestPrune_KeepsReopenedSessions(t *testing.T) {
	r, _ := newExpiredRegion(t)
	agent := r.Fed.Agent("again", r.Now)
	var ids []string
	reopen := func() {
		for range 10 {
			ids = append(ids, fmt.Sprint("s", 1+len(ids)*37%700))
			r.Accept(agent.Sign(action.SessionOpen, fsmrig.OpenData(ids[len(ids)-1]), ""))
		}
	}

	// One call takes turns with the commands, and the other runs beside both.
	var beside sync.WaitGroup
	var besideErr error
	beside.Go(func() { besideErr = r.Machine.Prune(t.Context(), ledger.TileWidth) })
	err := r.Machine.Prune(hookContext{t.Context(), reopen}, math.MaxInt64)
	beside.Wait()
	mustSucceed(t, err, besideErr, fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, fsmrig.NoProgress))

	v := r.View()
	for _, id := range ids {
		if _, err := v.Session(id); err != nil {
			t.Errorf("session %s was opened again during pruning, and is lost: %v", id, err)
		}
	}
}
