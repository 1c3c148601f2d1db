package callindex

import (
	"bytes"
	"sync"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
)

const offeredBytesMax = 16 << 20 // of the envelopes that wait for the index

// Offer gives the index a proof that has just become a ledger entry, so that it need not decode the entry again. That
// is about half of its work. An offer is only a hint: the index uses it if it encodes to the bytes in the ledger.
// Offer does not wait for the index. The arguments must not change afterward. analysis may be nil.
func (x *Index) Offer(proof *pci.Envelope, analysis *outcome.Analysis, r *fsm.Receipt) {
	select {
	case <-x.wanted:
	default:
		return
	}

	e := &entry.Entry{
		Kind: entry.KindProof, Region: r.Region, Index: r.Index, TimeMillis: r.TimeMillis, Envelope: proof,
	}
	e.Analysis = analysis
	e.AheadMillis = r.AheadMillis
	e.Outcome.Code = r.Code
	e.Outcome.Reason = r.Reason
	e.Outcome.Details = r.Details

	waiting := x.offers.add(e)
	if waiting == entriesAtATime { // a full batch gains nothing from the rest of the pause
		periodic.Wake(x.awaited)
	}
}

// offers has the entries from [Index.Offer].
type offers struct {
	mu      sync.Mutex
	byIndex map[int64]*entry.Entry
	bytes   int

	encoded []byte // buffer of decode, which runs only in a transaction
}

// add keeps an entry if there is room. It returns the number of entries that are kept.
func (o *offers) add(e *entry.Entry) int {
	o.mu.Lock()
	defer o.mu.Unlock()

	size := len(e.Envelope.Canonical())
	if o.byIndex[e.Index] == nil && o.bytes+size <= offeredBytesMax {
		o.byIndex[e.Index] = e
		o.bytes += size
	}
	return len(o.byIndex)
}

// decode returns the entry that has these bytes in the ledger.
func (o *offers) decode(index int64, raw []byte) (*entry.Entry, error) {
	o.mu.Lock()
	offered := o.byIndex[index]
	o.mu.Unlock()

	if offered != nil {
		o.encoded = offered.AppendCanonical(o.encoded[:0])
		if bytes.Equal(o.encoded, raw) {
			return offered, nil
		}
	}
	return entry.Parse(raw)
}

// dropBefore forgets the entries before an index.
func (o *offers) dropBefore(next int64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	for index, e := range o.byIndex {
		if index < next {
			delete(o.byIndex, index)
			o.bytes -= len(e.Envelope.Canonical())
		}
	}
}
