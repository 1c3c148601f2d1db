package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// A new proof is recognized without a read from the store, also after a start. A repeated one is looked up.
func TestNewProofsAreNotLookedUp(t *testing.T) {
	r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	a := r.fed.Agent("x", r.now)
	first := a.Sign("session.open", open("first"), "")
	r.want(pci.Success, first)
	replay := a.Sign("session.open", open("other"), "", func(d *pci.Draft) { d.Nonce = first.Nonce })
	for _, when := range []string{"before", "after"} {
		counting.iters = 0
		r.want(pci.Success, a.Sign("session.open", open(when), ""))
		if counting.iters != 0 {
			t.Errorf("%s a start a new proof was looked up %d times", when, counting.iters)
		}
		if again := r.submit(first)[0]; !again.Repeated || counting.iters != 0 {
			t.Errorf("%s a start, sent again: %+v after %d searches", when, again, counting.iters)
		}
		r.want(pci.RejectNonceReplay, replay)
		r.open()
	}

	counting.fail = "E"
	if _, err := r.m.Apply([]fsm.Command{{Index: r.index + 1, Term: 1, Data: fsm.EncodeProofs(r.now, [][]byte{first.Canonical()})}}); !errors.Is(err, errDisk) {
		t.Fatalf("a lookup that failed was taken for one that found nothing: %v", err)
	}
}

// An earlier constitution allowed timestamps further ahead. Such a proof can be repeated with a fresh timestamp after
// its nonce was forgotten. It still gets its first receipt.
func TestRetryAcrossNarrowerWindows(t *testing.T) {
	const minute = 60_000
	windows := func(timestamp, nonce int64) func(*federation.Document) {
		return func(d *federation.Document) {
			d.Constitution.Thresholds.TimestampWindowMillis = timestamp
			d.Constitution.Thresholds.NonceWindowMillis = nonce
		}
	}

	r := newRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration, windows(60*minute, 121*minute)))
	a := r.fed.Agent("x", r.now+55*minute)
	ahead := a.Sign("session.open", open("ahead"), "")
	first := r.want(pci.Success, ahead)
	r.adopt(r.fed.Next(windows(minute, 3*minute)))
	later := r.fed.Agent("y", r.now)
	for i := range 4 {
		r.now += 55 * minute / 4
		r.open() // what was remembered in memory would hide it
		later.NowMillis = r.now
		r.want(pci.Success, later.Sign("session.open", open(fmt.Sprint("s", i)), ""))
	}

	if again := r.submit(ahead)[0]; !again.Repeated || again.Index != first.Index {
		t.Fatalf("sent again: %+v", again)
	}
}

// Repeating recorded proofs, old or new, must not cost the region more than new proofs do.
func TestRepeatedProofsAreCheap(t *testing.T) {
	st := &metered{Store: store.NewMemory()}
	r := &rig{t: t, fed: fsmtest.New(1, 3, fsmtest.OpenRegistration, fsmtest.Unlimited), st: st, now: start}
	r.open()
	r.apply(fsm.EncodeGenesis(r.now, r.fed.Document.Canonical()))
	a := r.fed.Agent("x", r.now)
	var proofs []*pci.Envelope
	for i := range 500 {
		proofs = append(proofs, a.Sign("session.open", open(fmt.Sprint("s", i)), ""))
	}

	for some := range slices.Chunk(proofs, 100) {
		r.submit(some...)
	}

	r.adopt(r.fed.Next(fsmtest.Stricter)) // another constitution does not make new proofs searched for
	for _, c := range []struct {
		name string
		at   int
		most int
	}{{"old", 10, 2}, {"new", 490, 0}} {
		if cost := st.cost(func() {
			if again := r.submit(proofs[c.at])[0]; !again.Repeated {
				t.Errorf("%s: submitting the proof again got %+v, want a repeated receipt", c.name, again)
			}
		}); cost.steps > c.most || cost.reads > 16 { // one entry in 256 is read in vain
			t.Errorf("a proof that is %s and sent again costs %+v", c.name, cost)
		}
	}

	a.Follow(r.fed.Document)
	if cost := st.cost(func() { r.want(pci.Success, a.Sign("session.open", open("after"), "")) }); cost.steps > 0 {
		t.Errorf("a new proof under a new constitution costs %+v", cost)
	}
}
