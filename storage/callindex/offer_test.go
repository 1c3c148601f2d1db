package callindex

import (
	"reflect"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
)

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
