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
func TestReplayGate_SkipsLookupOfNewProofs(t *testing.T) {
	r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	a := r.Fed.Agent("x", r.Now)
	first := a.Sign("session.open", OpenData("first"), "")
	r.SubmitExpect(pci.Success, first)
	replay := a.Sign("session.open", OpenData("other"), "", func(d *pci.Draft) { d.Nonce = first.Nonce })
	for _, when := range []string{"before", "after"} {
		counting.scans = 0
		r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(when), ""))
		if counting.scans != 0 {
			t.Errorf("%s a start a new proof was looked up %d times", when, counting.scans)
		}
		if again := r.Submit(first)[0]; !again.Repeated || counting.scans != 0 {
			t.Errorf("%s a start, sent again: %+v after %d searches", when, again, counting.scans)
		}
		r.SubmitExpect(pci.RejectNonceReplay, replay)
		r.OpenMachine()
	}

	counting.failPrefix = "E"
	if _, err := r.Machine.Apply([]fsm.Command{{Index: r.Index + 1, Term: 1, Data: fsm.EncodeProofs(r.Now, [][]byte{first.Canonical()})}}); !errors.Is(err, errDisk) {
		t.Fatalf("a lookup that failed was taken for one that found nothing: %v", err)
	}
}

// An earlier constitution allowed timestamps further ahead. Such a proof can be repeated with a fresh timestamp after
// its nonce was forgotten. It still gets its first receipt.
func TestRetry_GetsFirstReceiptAfterWindowsShrink(t *testing.T) {
	const minute = 60_000
	windows := func(timestamp, nonce int64) func(*federation.Document) {
		return func(d *federation.Document) {
			d.Constitution.Thresholds.TimestampWindowMillis = timestamp
			d.Constitution.Thresholds.NonceWindowMillis = nonce
		}
	}

	r := New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration, windows(60*minute, 121*minute)))
	a := r.Fed.Agent("x", r.Now+55*minute)
	ahead := a.Sign("session.open", OpenData("ahead"), "")
	first := r.SubmitExpect(pci.Success, ahead)
	r.Adopt(r.Fed.Next(windows(minute, 3*minute)))
	later := r.Fed.Agent("y", r.Now)
	for i := range 4 {
		r.Now += 55 * minute / 4
		r.OpenMachine() // what was remembered in memory would hide it
		later.NowMillis = r.Now
		r.SubmitExpect(pci.Success, later.Sign("session.open", OpenData(fmt.Sprint("s", i)), ""))
	}

	if again := r.Submit(ahead)[0]; !again.Repeated || again.Index != first.Index {
		t.Fatalf("sent again: %+v", again)
	}
}

// Repeating recorded proofs, old or new, must not cost the region more than new proofs do.
func TestRetry_IsCheap(t *testing.T) {
	st := &meteredStore{Store: store.NewMemory()}
	r := &Rig{T: t, Fed: fsmtest.New(1, 3, fsmtest.OpenRegistration, fsmtest.Unlimited), Store: st, Now: Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, r.Fed.Document.Canonical()))
	a := r.Fed.Agent("x", r.Now)
	var proofs []*pci.Envelope
	for i := range 500 {
		proofs = append(proofs, a.Sign("session.open", OpenData(fmt.Sprint("s", i)), ""))
	}

	for some := range slices.Chunk(proofs, 100) {
		r.Submit(some...)
	}

	r.Adopt(r.Fed.Next(fsmtest.Stricter)) // another constitution does not make new proofs searched for
	for _, c := range []struct {
		name string
		at   int
		most int
	}{{"old", 10, 2}, {"new", 490, 0}} {
		if cost := st.measure(func() {
			if again := r.Submit(proofs[c.at])[0]; !again.Repeated {
				t.Errorf("%s: submitting the proof again got %+v, want a repeated receipt", c.name, again)
			}
		}); cost.scanned > c.most || cost.reads > 16 { // one entry in 256 is read in vain
			t.Errorf("a proof that is %s and sent again costs %+v", c.name, cost)
		}
	}

	a.Follow(r.Fed.Document)
	if cost := st.measure(func() { r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData("after"), "")) }); cost.scanned > 0 {
		t.Errorf("a new proof under a new constitution costs %+v", cost)
	}
}
