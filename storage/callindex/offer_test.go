package callindex

import (
	"fmt"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// busyLedger has sessions whose calls and results interleave.
type busyLedger struct {
	*fsm.Machine
	proofs   []*pci.Envelope
	analyses []*outcome.Analysis
	receipts []fsm.Receipt
}

func (*busyLedger) Changed() <-chan struct{} { return nil }

// newBusyLedger calls grown whenever all sessions have taken a step.
func newBusyLedger(t testing.TB, sessions, calls int, onGrowth func(*busyLedger)) *busyLedger {
	t.Helper()
	r := testregion.New(t, fsmtest.New(1, 1, fsmtest.Lenient), "a")
	l := &busyLedger{Machine: r.Machine}
	agents := make([]*fsmtest.Sender, sessions)
	last := make([]fsm.Receipt, sessions)
	for i := range sessions {
		agents[i], last[i] = r.Session(fmt.Sprint("agent", i), fmt.Sprint("s", i))
	}

	for range calls {
		for _, to := range []string{"computing", "validated", "committed", "active"} {
			for i, agent := range agents {
				proof := agent.Sign("session.transition", fsmtest.Transition(fmt.Sprint("s", i), to), last[i].Head)
				last[i] = r.Accept(proof)
				l.proofs = append(l.proofs, proof)
				l.analyses = append(l.analyses, leaderanalysis.New(l.Policy()).Analyze(proof.Payload.Data, nil, 0))
				l.receipts = append(l.receipts, last[i])
			}
			onGrowth(l)
		}
	}
	return l
}

func newActiveIndex(t testing.TB) *Index {
	t.Helper()
	x, err := Open(t.Context(), filepath.Join(t.TempDir(), "index"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = x.Close() })
	x.want()
	return x
}

func indexLedger(t testing.TB, x *Index, l Ledger) {
	t.Helper()
	for {
		_, more, err := x.readOn(t.Context(), l, -1)
		if err != nil {
			t.Fatal(err)
		}
		if !more {
			return
		}
	}
}

// TestOffer_DoesNotChangeResults compares with an index that reads calls and results in separate transactions.
func TestOffer_DoesNotChangeResults(t *testing.T) {
	stepwise := newActiveIndex(t)
	l := newBusyLedger(t, 3, 2, func(l *busyLedger) { indexLedger(t, stepwise, l) })
	want, err := stepwise.List(t.Context(), wire.CallQuery{Result: "done"})
	if err != nil || len(want.Calls) != 6 {
		t.Fatalf("the calls are %+v (%v), want 6 with a result", want, err)
	}

	for name, offer := range map[string]func(x *Index, i int){
		"no offers":    func(*Index, int) {},
		"true offers":  func(x *Index, i int) { x.Offer(l.proofs[i], l.analyses[i], &l.receipts[i]) },
		"false offers": func(x *Index, i int) { x.Offer(l.proofs[0], l.analyses[i], &l.receipts[i]) },
	} {
		x := newActiveIndex(t)
		for i := range l.proofs {
			offer(x, i)
		}
		indexLedger(t, x, l)

		got, err := x.List(t.Context(), wire.CallQuery{})
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the calls are %+v (%v), want %+v", name, got, err, want)
		}
		if x.offers.bytes != 0 {
			t.Errorf("%s: %d bytes of offers are left", name, x.offers.bytes)
		}
	}
}

func TestOffer_IsReusedAndBounded(t *testing.T) {
	l := newBusyLedger(t, 1, 1, func(*busyLedger) {})
	x := newActiveIndex(t)
	proof, receipt := l.proofs[0], l.receipts[0]
	fitting := offeredBytesMax / len(proof.Canonical())
	for range fitting + 1 {
		x.Offer(proof, l.analyses[0], &receipt)
		receipt.Index++
	}
	if len(x.offers.byIndex) != fitting {
		t.Errorf("%d offers are kept, want %d", len(x.offers.byIndex), fitting)
	}

	batch, err := fsm.Query(l, func(v *fsm.View) ([]*entry.Entry, error) {
		return x.readBatch(v, l.receipts[0].Index, l.Size())
	})
	if err != nil || batch[0].Envelope != proof {
		t.Errorf("the offered proof was decoded again (%v)", err)
	}
}

// BenchmarkBusyLedger indexes the steps of 256 sessions, as a leader does.
func BenchmarkBusyLedger(b *testing.B) {
	l := newBusyLedger(b, 256, 8, func(*busyLedger) {})
	for b.Loop() {
		x := newActiveIndex(b)
		for i, proof := range l.proofs {
			x.Offer(proof, l.analyses[i], &l.receipts[i])
		}
		indexLedger(b, x, l)
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N)/float64(l.Size()), "µs/entry")
}
