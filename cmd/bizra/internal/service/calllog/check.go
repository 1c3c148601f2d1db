package calllog

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"filippo.io/torchwood"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Values of [wire.Call.Unchecked].
const (
	uncheckedNotInLog    = "only the index still has the call"
	uncheckedNotInLedger = "the proof is in an earlier ledger, or missing"
	uncheckedPruned      = "the region has pruned the proof"
	uncheckedForbidden   = "reading the ledger requires a reader token in BIZRA_TOKEN"
	uncheckedUnreachable = "the ledger could not be read; see `bizra status`"
)

const clockSkewMax = time.Hour // by which this machine may be ahead of its region

// Check asks the region about calls that are about to be shown. It marks those whose proofs say something else than the
// log, and those that it could not compare. It also gives open approval requests their current state.
func (l *Log) Check(ctx context.Context, calls []wire.Call) {
	records, err := l.readSubmitted(calls)
	if err != nil {
		for i := range calls {
			calls[i].Unchecked = err.Error()
		}
		return
	}

	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	region := l.connect()
	defer region.Close()

	ledger := &entryReader{region: region, token: l.ReaderToken, bundles: map[int64][][]byte{}}
	l.UpdateRequests(ctx, calls)

	// A search for a proof may use up the time, so it comes last.
	for _, searches := range []bool{false, true} {
		for i := range calls {
			logged, isSubmitted := records[calls[i].ID]
			if isSubmitted && searches == (logged != nil && len(logged.Proofs) == 0) {
				l.compareWithEntry(ctx, ledger, &calls[i], logged)
			}
		}
	}
}

// readSubmitted returns the log's records of the calls that should have a proof. One that the log lacks is nil.
func (l *Log) readSubmitted(calls []wire.Call) (map[string]*store.LogLine, error) {
	// A call that leaves the outbox gets its proofs in the log at once, so the outbox is read first.
	unsubmitted, err := record.New(l.Home).UnsubmittedIDs()
	if err != nil {
		return nil, err
	}

	records := map[string]*store.LogLine{}
	missing := map[string]bool{}
	for _, call := range calls {
		if !strings.HasPrefix(call.ID, EntryPrefix) && !call.IsEvent() && !unsubmitted[call.ID] {
			records[call.ID] = nil
			missing[call.ID] = true
		}
	}
	if len(missing) == 0 {
		return records, nil
	}

	for logged, err := range l.Home.Store.RecordsAmong(missing) {
		if err != nil {
			return nil, err
		}
		if missing[logged.ID] {
			records[logged.ID] = logged
			delete(missing, logged.ID)
		}
		if len(missing) == 0 {
			break
		}
	}
	return records, nil
}

// compareWithEntry compares the record of a call, which may be nil, with the latest entry that it names.
func (l *Log) compareWithEntry(ctx context.Context, ledger *entryReader, call *wire.Call, logged *store.LogLine) {
	if logged == nil {
		call.Unchecked = uncheckedNotInLog
		return
	}

	if record.NeedsOrder(logged) {
		defer ledger.checkErasure(ctx, call, logged)
	}

	for index := range ledger.candidates(ctx, logged) {
		found, unchecked := ledger.read(ctx, index)
		if found == nil {
			call.Unchecked = unchecked
			return
		}
		if found.Envelope == nil {
			continue
		}

		// An entry that closes the call's session does not name the call.
		proof := record.ReadLogFacts(found.Envelope.Payload.Data)
		if proof.ID != logged.ID {
			continue
		}

		proof.Verdict = found.Outcome.Verdict
		call.Changed = call.Changed || record.New(l.Home).Compare(logged, proof) != ""
		if call.Changed || logged.Result == "" || proof.Result != "" {
			return
		}
		break // the entry with the result is missing
	}

	call.Unchecked = uncheckedNotInLedger
}

// checkErasure marks a call as changed unless the region has an erasure of one of its proofs.
func (r *entryReader) checkErasure(ctx context.Context, call *wire.Call, logged *store.LogLine) {
	if call.Unchecked != "" {
		return
	}
	if r.orders == nil {
		if r.orders, _ = erasure.ListOrders(ctx, r.region); r.orders == nil {
			call.Unchecked = uncheckedUnreachable
			return
		}
	}

	for index := range r.candidates(ctx, logged) {
		found, unchecked := r.read(ctx, index)
		if found == nil {
			call.Unchecked = unchecked
			return
		}

		isOwn := found.Envelope != nil && record.ReadLogFacts(found.Envelope.Payload.Data).ID == logged.ID
		if isOwn && r.orders.CoverEntry(found) {
			return
		}
	}
	call.Changed = true
}

// entryReader reads single entries of a region's ledger.
type entryReader struct {
	region *client.Client
	token  string

	opening     sync.Once
	tiles       *audit.Tiles
	first, size int64
	bundles     map[int64][][]byte // by their number
	orders      *erasure.Orders    // nil until they are needed
	err         error              // ends all reading
}

func (r *entryReader) open(ctx context.Context) {
	r.opening.Do(func() { r.tiles, r.first, r.size, r.err = openLedger(ctx, r.region, r.token) })
}

// candidates returns the indexes of the entries that may have a call's proofs, latest first. If somebody has deleted
// them from the log, those are all entries since the call.
func (r *entryReader) candidates(ctx context.Context, logged *store.LogLine) iter.Seq[int64] {
	return func(yield func(int64) bool) {
		for _, named := range slices.Backward(logged.Proofs) {
			if named.Index != nil && !yield(*named.Index) {
				return
			}
		}
		if len(logged.Proofs) > 0 {
			return
		}

		r.open(ctx)
		began, _ := time.Parse(store.TimeLayout, logged.At) // without it, the search ends by its timeout
		earliest := began.Add(-clockSkewMax).UnixMilli()
		for index := r.size - 1; yield(index) && index > 0; index-- {
			if found, _ := r.read(ctx, index); found != nil && found.TimeMillis < earliest {
				return
			}
		}
	}
}

// read returns an entry, or else a value for [wire.Call.Unchecked].
func (r *entryReader) read(ctx context.Context, index int64) (_ *entry.Entry, unchecked string) {
	r.open(ctx)

	number := index / torchwood.TileWidth
	if r.err == nil && r.bundles[number] == nil && r.first <= index && index < r.size {
		_, r.bundles[number], r.err = r.tiles.Entries(number)
	}

	problem, isProblem := errors.AsType[*wire.Problem](r.err)
	switch {
	case isProblem && (problem.Status == http.StatusUnauthorized || problem.Status == http.StatusForbidden):
		return nil, uncheckedForbidden
	case r.err != nil, ctx.Err() != nil:
		return nil, uncheckedUnreachable
	case index < 0 || index >= r.size:
		return nil, uncheckedNotInLedger
	case index < r.first:
		return nil, uncheckedPruned
	}

	found, err := entry.Parse(r.bundles[number][index%torchwood.TileWidth])
	if err != nil {
		return nil, uncheckedNotInLedger
	}
	return found, ""
}

// UpdateRequests asks the region about the open approval requests among some calls, until it fails to respond.
func (l *Log) UpdateRequests(ctx context.Context, calls []wire.Call) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout/2)
	defer cancel()

	requests := approval.NewManager(l.Home)
	for i := range slices.Backward(calls) {
		call := &calls[i]
		if !call.HasOpenRequest() || strings.HasPrefix(call.ID, EntryPrefix) {
			continue
		}

		current, err := requests.State(ctx, &approval.Request{AgentID: call.AgentID, Call: call.Request})
		if err != nil {
			return
		}
		call.UpdateRequest(&current)
	}
}
