package fsm_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

func TestRetry_GetsFirstReceipt(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	opened, refused := a.Sign("session.open", fsmrig.OpenData("s"), ""), a.Sign("session.open", fsmrig.OpenData("s"), "")
	first, second := r.SubmitExpect(pci.Success, opened), r.SubmitExpect(pci.RejectStateMismatch, refused)
	size := r.Size()
	r.Now += 3_600_000 // long after its timestamp has gone stale
	for _, c := range []struct {
		env  *pci.Envelope
		want fsm.Receipt
	}{{opened, first}, {refused, second}} {
		got := r.Submit(c.env, c.env)
		c.want.Repeated = true
		if !reflect.DeepEqual(got[0], c.want) || !reflect.DeepEqual(got[1], c.want) {
			t.Fatalf("retry got %+v, want %+v", got, c.want)
		}
	}

	if r.Size() != size {
		t.Fatal("a retry made an entry")
	}
}

// TestRetry_GetsFirstReceiptAfterClockJumps: the clocks jump ahead, so that the replay window forgets a nonce, and
// back. The proof is fresh again by its timestamp, and it must get its first receipt.
func TestRetry_GetsFirstReceiptAfterClockJumps(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	proof := a.Sign("session.open", fsmrig.OpenData("s"), "")
	first := r.SubmitExpect(pci.Success, proof)
	right := r.Now
	r.SetClocks(right+fsmrig.Hour, a)
	for i := range 3 {
		r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("ahead-", i)), ""))
	}

	r.OpenMachine() // with the nonces of the window alone
	r.SetClocks(right, a)
	if again := r.Submit(proof)[0]; !again.Repeated || again.Index != first.Index {
		t.Errorf("sent again: %+v, the first receipt was for entry %d", again, first.Index)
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

	r := fsmrig.New(t, fsmtest.New(1, 3, fsmtest.OpenRegistration, windows(60*minute, 121*minute)))
	a := r.Fed.Agent("x", r.Now+55*minute)
	ahead := a.Sign("session.open", fsmrig.OpenData("ahead"), "")
	first := r.SubmitExpect(pci.Success, ahead)
	r.Adopt(r.Fed.Next(windows(minute, 3*minute)))
	later := r.Fed.Agent("y", r.Now)
	for i := range 4 {
		r.Now += 55 * minute / 4
		r.OpenMachine() // what was remembered in memory would hide it
		later.NowMillis = r.Now
		r.SubmitExpect(pci.Success, later.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", i)), ""))
	}

	if again := r.Submit(ahead)[0]; !again.Repeated || again.Index != first.Index {
		t.Fatalf("sent again: %+v", again)
	}
}

// Repeating recorded proofs, old or new, must not cost the region more than new proofs do.
func TestRetry_IsCheap(t *testing.T) {
	st := &meteredStore{Store: store.NewMemory()}
	r := &fsmrig.Rig{T: t, Fed: fsmtest.New(1, 3, fsmtest.OpenRegistration, fsmtest.Unlimited), Store: st, Now: fsmrig.Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, r.Fed.Document.Canonical()))
	a := r.Fed.Agent("x", r.Now)
	var proofs []*pci.Envelope
	for i := range 500 {
		proofs = append(proofs, a.Sign("session.open", fsmrig.OpenData(fmt.Sprint("s", i)), ""))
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
	if cost := st.measure(func() { r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("after"), "")) }); cost.scanned > 0 {
		t.Errorf("a new proof under a new constitution costs %+v", cost)
	}
}

func TestReplayGate_RemembersNonceWithinWindow(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	nonce := func(d *pci.Draft) { d.Nonce = [32]byte{7} }
	r.SubmitExpect(pci.RejectIhsanBelowMin, a.Sign("session.open", fsmrig.OpenData("s"), "", nonce, func(d *pci.Draft) {
		d.IhsanScore = 0
	}))
	r.SubmitExpect(pci.RejectNonceReplay, a.Sign("session.open", fsmrig.OpenData("s"), "", nonce))
	r.Now += 299_999
	a.NowMillis = r.Now
	r.SubmitExpect(pci.RejectNonceReplay, a.Sign("session.open", fsmrig.OpenData("s"), "", nonce))
	r.Now++
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("s"), "", nonce))
	r.SubmitExpect(pci.RejectNonceReplay, a.Sign("session.open", fsmrig.OpenData("s2"), "", nonce))
}

// A new proof is recognized without a read from the store, also after a start. A repeated one is looked up.
func TestReplayGate_SkipsLookupOfNewProofs(t *testing.T) {
	r, counting := newCountingRig(t, fsmtest.New(1, 3, fsmtest.OpenRegistration))
	a := r.Fed.Agent("x", r.Now)
	first := a.Sign("session.open", fsmrig.OpenData("first"), "")
	r.SubmitExpect(pci.Success, first)
	replay := a.Sign("session.open", fsmrig.OpenData("other"), "", func(d *pci.Draft) { d.Nonce = first.Nonce })
	for _, when := range []string{"before", "after"} {
		counting.scans = 0
		r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(when), ""))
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

// The window is made longer while some nonces of one second are already forgotten. That second must not stay
// incomplete.
func TestReplayGate_StaysConsistentWhenWindowChanges(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	a := r.RegisterAgent("alice")
	for i := range 30 { // more than one entry makes the region forget
		a.NowMillis = r.Now
		r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", i)), ""))
	}

	r.Now += r.Fed.Document.Constitution.Thresholds.NonceWindowMillis + 2000
	a.NowMillis = r.Now
	r.SubmitExpect(pci.Success, a.Sign("session.open", fsmrig.OpenData("late"), ""))
	r.Adopt(r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis *= 4 }))
	r.MustPassFsck()
	a.Follow(r.Fed.Document)
	r.Now += r.Fed.Document.Constitution.Thresholds.NonceWindowMillis + 2000
	r.Adopt(r.Fed.Next(func(d *federation.Document) { d.Constitution.Thresholds.NonceWindowMillis /= 4 }))
	r.MustPassFsck()
}
