package callindex

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/internal/callreader"
)

const (
	cursorLedger   = "ledger"
	entriesAtATime = 4000    // in one transaction
	bytesAtATime   = 8 << 20 // of those entries
	// followPause lies between transactions, so that each has many entries when the ledger is busy.
	followPause = 500 * time.Millisecond
	retryAfter  = time.Second
	// shrinkAfter is how long the ledger must rest before the write-ahead log is truncated. A busy index would only
	// have to allocate it again.
	shrinkAfter = 10 * time.Second
)

// Ledger is the source of [Index.Follow].
type Ledger interface {
	// View opens the state. The caller must close it.
	View() (*fsm.View, error)
	// Changed returns a channel that is closed when the ledger next grows.
	Changed() <-chan struct{}
}

// Follow adds new ledger entries to the index until the context ends. It calls failed with each error, and tries again.
//
// An index that nobody uses costs nothing: Follow only starts reading after the first call of [Index.EnableFollowing]
// or [Index.Await]. After a restart, it continues at once.
func (x *Index) Follow(ctx context.Context, source Ledger, failed func(error)) {
	x.followed.Store(&source)
	defer x.followed.CompareAndSwap(&source, nil)

	if err := x.Write(ctx, func(w *Writer) error {
		if place := w.Cursor(cursorLedger); place != "" {
			var next int64
			_, _ = fmt.Sscan(place, &next) // an unreadable cursor is handled later
			if w.Cursor(cursorRelinked) == "" {
				x.entries.Store(next)
			}
			x.want()
		}
		return nil
	}); err != nil && ctx.Err() == nil {
		failed(err)
	}

	select {
	case <-x.wanted:
	case <-ctx.Done():
	}

	next := int64(-1)
	var shrinkDue <-chan time.Time // nil while nothing was written since the last time
	for ctx.Err() == nil {
		onGrowth := source.Changed()
		changed := x.Changed()
		pause := followPause

		last := next
		var err error
		next, err = x.catchUp(ctx, source, last, failed)
		if next != last {
			shrinkDue = time.After(shrinkAfter)
		}

		if err == nil {
			select {
			case <-onGrowth:
			case <-changed: // the index may have been replaced
			case <-shrinkDue:
				shrinkDue = nil
				err = x.Shrink(ctx)
			case <-ctx.Done():
			}
		}
		if err != nil && ctx.Err() == nil {
			failed(err)
			pause = retryAfter
		}

		select {
		case <-time.After(pause):
		case <-x.awaited:
		case <-ctx.Done():
		}
	}
}

// catchUp calls [Index.indexNextBatch] until the index has the whole ledger, and returns its number of entries.
func (x *Index) catchUp(ctx context.Context, l Ledger, last int64, failed func(error)) (next int64, err error) {
	next = last
	transactions := 0
	for more := true; more && err == nil; transactions++ {
		next, more, err = x.indexNextBatch(ctx, l, next)
		if x.missed > 0 && x.unsent.Load() {
			failed(fmt.Errorf("some calls were not exported to the log receiver because this node skipped %s; "+
				"they are in the archive: %w", format.Count(x.missed, "entry", "entries"), merkle.ErrPruned))
		}
		x.missed = 0
	}

	// The log of a build can be larger than the index, and the ledger may never rest.
	if isBuild := last < 0 && transactions > 1; isBuild && err == nil {
		err = x.Shrink(ctx)
	}
	return next, err
}

// EnableFollowing makes the index follow the ledger from now on, even after a restart.
func (x *Index) EnableFollowing(ctx context.Context) error {
	x.want()
	return x.Write(ctx, func(w *Writer) error {
		if w.Cursor(cursorLedger) != "" {
			return nil
		}
		return w.SetCursor(cursorLedger, "0 -")
	})
}

// A search waits for the index only briefly, and only if the index can catch up in that time.
const (
	awaitedMax   = 20_000 // entries
	awaitTimeout = 3 * time.Second
)

// Await gives the index a moment to reach the first size entries of the ledger, so that a search sees what was just
// written. It returns the number of entries that the index has then, which may be fewer.
func (x *Index) Await(ctx context.Context, size int64) (int64, error) {
	x.want()
	if err := x.recreateIfDeleted(ctx); err != nil {
		return 0, err
	}

	timeout := time.After(awaitTimeout)
	for {
		changed := x.Changed()
		has := x.entries.Load()
		if size == 0 || (has >= size && x.isCompared()) || size-has > awaitedMax {
			return has, nil
		}

		periodic.Wake(x.awaited)
		select {
		case <-changed:
		case <-timeout:
			return x.entries.Load(), nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// isCompared reports whether the index is known to belong to the ledger. Until then, its count may be another one's.
func (x *Index) isCompared() bool { return x.generation.Load() != nil }

// AwaitFollowed is [Index.Await] for all entries of the ledger that the index follows in this process, if any.
func (x *Index) AwaitFollowed(ctx context.Context) error {
	source := x.followed.Load()
	if source == nil {
		return nil
	}

	size, err := fsm.Query(*source, func(v *fsm.View) (int64, error) { return v.Ledger().Size() })
	if err != nil {
		return nil //nolint:nilerr // the log must stay readable when the voter has failed
	}
	_, err = x.Await(ctx, size)
	return err
}

// Generation returns the id of the generation of the ledger with which the index was last compared.
func (x *Index) Generation() string {
	id, _ := x.generation.Load().(string)
	return cmp.Or(id, documents.FirstGeneration)
}

// indexNextBatch adds the next entries. It returns the number of entries in the index, and whether there are more.
// last is the result of the previous call; if the ledger has not grown since, indexNextBatch does nothing.
func (x *Index) indexNextBatch(
	ctx context.Context, ledger fsm.ViewOpener, last int64,
) (next int64, more bool, err error) {
	view, err := ledger.View()
	if err != nil {
		return last, false, fmt.Errorf("read the ledger: %w", err)
	}
	defer func() { err = errors.Join(err, view.Close()) }()

	size, err := view.Ledger().Size()
	if err != nil || size == 0 {
		return last, false, err
	}

	generations, err := view.Documents().Generations()
	if err != nil {
		return last, false, err
	}

	upToDate := size == last && last == x.entries.Load() && generations.ID() == x.Generation()
	if upToDate {
		return last, false, nil
	}

	var build int64
	isRelinking := false
	err = x.Write(ctx, func(w *Writer) (err error) {
		build = x.builds.Load()
		if next, err = w.nextEntryToIndex(view, size); err != nil {
			return err
		}
		if isRelinking, err = w.relink(view, size); err != nil || isRelinking || next == size {
			return err
		}

		batch, err := x.readBatch(view, next, size)
		if err != nil {
			return err
		}

		next += int64(len(batch))
		more = next < size
		return w.addBatch(view, batch, next)
	})
	if errors.Is(err, errOtherLedger) && x.mustReopen() {
		return x.indexNextBatch(ctx, ledger, -1)
	}
	if err != nil || isRelinking {
		return last, err == nil, err
	}

	x.publishProgress(build, generations.ID(), next)
	return next, more, nil
}

// publishProgress tells searches how many entries of a generation the index has, unless it was rebuilt meanwhile.
func (x *Index) publishProgress(build int64, generation string, entries int64) {
	x.reading.RLock()
	defer x.reading.RUnlock()
	if build != x.builds.Load() {
		return
	}

	if generation != x.generation.Load() {
		// The count of one generation must never be seen with the id of another.
		x.entries.Store(0)
		x.generation.Store(generation)
	}

	x.entries.Store(entries)
	// Await may have checked before the count was stored, so it is woken again.
	x.notifyChanged()
}

// addBatch adds consecutive entries, and moves the ledger's cursor to next, the entry after them.
func (w *Writer) addBatch(view *fsm.View, batch []*entry.Entry, next int64) error {
	w.loadCachedSums()
	if err := w.addLedgerEntries(view, batch); err != nil {
		return err
	}

	sum, err := sumOf(view, next-1)
	if err != nil {
		return err
	}
	if err := w.SetCursor(cursorLedger, fmt.Sprintf("%d %s", next, sum)); err != nil {
		return err
	}

	w.saveCachedSums()
	return nil
}

// nextEntryToIndex returns the first entry that the ledger has and the index lacks. If the index belongs to another
// ledger, it returns [errOtherLedger].
func (w *Writer) nextEntryToIndex(v *fsm.View, size int64) (int64, error) {
	first, err := v.Ledger().First()
	if err != nil {
		return 0, err
	}

	var next int64
	var was string
	_, unreadable := fmt.Sscanf(cmp.Or(w.Cursor(cursorLedger), "0 -"), "%d %s", &next, &was)

	// If the last entry of the index is pruned, nothing shows that it belongs to another ledger. So it keeps its rows.
	if unreadable == nil && next <= first {
		if next > 0 {
			w.index.missed = first - next
		}
		return first, w.advanceCursor(cursorFirst, first)
	}

	if unreadable == nil && next <= size {
		if is, err := sumOf(v, next-1); err != nil || is == was {
			return next, err
		}
	}
	if unreadable == nil && next > size {
		if isBehind, err := w.hasLatestCall(v, first, size); err != nil || isBehind {
			return size, err
		}
	}

	return 0, errOtherLedger
}

// hasLatestCall reports whether a ledger is a part of the index, as it is after a crash, until its node has applied the
// Raft log again. A restore would have added an entry that the index lacks.
func (w *Writer) hasLatestCall(v *fsm.View, first, size int64) (bool, error) {
	for index := size - 1; index >= max(first, size-entriesAtATime); index-- {
		recorded, err := v.Entry(index)
		if err != nil {
			return false, err
		}
		if recorded.IsCall() || recorded.Accepted(action.RegionRecover) {
			return w.findProof(index, fmt.Sprintf("%x", recorded.Envelope.Digest())) != nil, w.err
		}
	}
	return false, nil
}

func sumOf(v *fsm.View, index int64) (string, error) {
	text, err := v.Ledger().Entry(index)
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:]), err
}

// readBatch returns the entries for one transaction, from an index on.
func (x *Index) readBatch(v *fsm.View, from, size int64) ([]*entry.Entry, error) {
	var batch []*entry.Entry
	var decodeErr error
	bytes := 0

	end := min(size, from+entriesAtATime)
	err := v.Ledger().VisitEntries(from, end, func(raw []byte) bool {
		var entry *entry.Entry
		entry, decodeErr = x.offers.decode(from+int64(len(batch)), raw)
		if decodeErr != nil {
			return false
		}

		batch = append(batch, entry)
		bytes += len(raw)
		return bytes < bytesAtATime
	})
	if err := cmp.Or(err, decodeErr); err != nil {
		return nil, fmt.Errorf("entry %d: %w", from+int64(len(batch)), err)
	}

	x.offers.dropBefore(from + int64(len(batch)))
	return batch, nil
}

const hasLoggedCalls = `SELECT EXISTS (SELECT 1 FROM calls WHERE record IS NOT NULL)`

// addLedgerEntries adds consecutive entries of the ledger.
func (w *Writer) addLedgerEntries(view *fsm.View, entries []*entry.Entry) error {
	reader, err := callreader.New(view)
	if err != nil {
		return err
	}

	w.flushCalls()
	w.queryValue(&w.hasLog, hasLoggedCalls)

	keys := make([]wire.Entry, len(entries))
	for i, e := range entries {
		parsed := parseEntry(e)
		keys[i] = parsed.keys
		w.addProgress(view, parsed)
		w.addModel(parsed)
		w.addErasure(e)

		if err := errors.Join(w.addCall(reader, e), w.addFollowup(e), w.addEvent(view, reader, e)); err != nil {
			return fmt.Errorf("entry %d: %w", e.Index, err)
		}
	}

	w.addEntries(keys)
	return w.err
}

// addCall adds the row of an entry, if it is a call.
func (w *Writer) addCall(reader *callreader.Reader, e *entry.Entry) error {
	call, err := reader.Next(e)
	if call == nil {
		return err
	}

	at := time.UnixMilli(e.ClockMillis())
	row := &Row{Row: *call, Instances: instancesOf(call.Person, call.Agent)}
	w.addScores(&e.Outcome.Details, at)

	// If the local log was indexed first, a row for this call already exists.
	if w.hasLog {
		if logged := w.findProof(e.Index, row.Digest); logged != nil {
			return w.Change(logged, func(r *Row) { r.mergeEntryRow(row) })
		}
	}
	return w.Add(at, row)
}

// instancesOf returns the value of [Row.Instances] for an agent's owner and its name, which may be "".
func instancesOf(owner, name string) string {
	if name == "" {
		return ""
	}
	return owner + " " + name
}

// addFollowup notes what an entry says about an earlier call. Searches join it with that call's row.
func (w *Writer) addFollowup(e *entry.Entry) error {
	followup := calls.FollowupOrSignatureOf(e)
	if followup == nil {
		return nil
	}

	// Only a request has several followups that matter. The earlier one may not be written yet.
	if followup.State != "" {
		w.flushCalls()
		var stored []byte
		if w.queryValue(&stored, `SELECT followup FROM followups WHERE call = ?`, followup.Call) {
			earlier := &calls.Followup{Call: followup.Call}
			if err := json.Unmarshal(stored, earlier); err != nil {
				return fmt.Errorf("%w: %w", errUnreadableRow, err)
			}
			if followup = followup.After(earlier); followup == earlier {
				return nil
			}
		}
	}

	if changesFacets(followup) || changesProbe(followup) {
		w.followed[followup.Call] = true
	}

	text, err := json.Marshal(followup)
	w.newFollowups = append(w.newFollowups, followup.Call, text)
	return err
}

// addEvent adds a row for an entry that changes the rules or restores the region, because it explains the calls around
// it. Such a row has no verdict, so no agent can imitate it.
func (w *Writer) addEvent(view *fsm.View, reader *callreader.Reader, e *entry.Entry) error {
	event, err := describeEvent(view, e)
	if event == "" {
		return err
	}

	row := &Row{}
	row.Call = wire.Call{
		Entry:      &e.Index,
		At:         outcome.Time(e.ClockMillis()).String(),
		AgentID:    "the regions",
		Tool:       wire.EventTool,
		Command:    event,
		Generation: reader.Generation(e),
	}
	if e.Envelope != nil {
		row.AgentID = e.Envelope.Sender.AgentID
		row.Digest = fmt.Sprintf("%x", e.Envelope.Digest())
	}
	return w.Add(time.UnixMilli(e.ClockMillis()), row)
}

// describeEvent returns the text for [Writer.addEvent], or "" for any other entry.
func describeEvent(view *fsm.View, e *entry.Entry) (string, error) {
	switch step := e.Outcome.Step; {
	case step != nil && step.Step == entry.StepAdopt:
		return describeAdoption(view, e, step.Version)
	case e.Accepted(action.FederationAdopt):
		return describeAdoption(view, e, numberAt(e.Envelope.Payload.Data, "version"))
	case e.Accepted(action.RegionRules):
		return "replaced the regional rules", nil
	case e.Accepted(action.RegionRecover):
		kept := cmp.Or(numberAt(e.Envelope.Payload.Data, "kept"), e.Index)
		return fmt.Sprintf("restored the region; earlier entries from %d onward may be lost", kept), nil
	default:
		return "", nil
	}
}

func describeAdoption(view *fsm.View, e *entry.Entry, version int64) (string, error) {
	before, beforeErr := view.DocumentAt(e.Index)
	after, afterErr := view.DocumentAt(e.Index + 1)
	if err := errors.Join(beforeErr, afterErr); err != nil {
		return "", err
	}

	hash := after.PolicyHash()
	event := fmt.Sprintf("activated version %d of the federation document with constitution %.8s", version, hash)
	if replaced := before.PolicyHash(); replaced != hash {
		event += fmt.Sprintf(" instead of %.8s", replaced)
	}
	return event, nil
}

func numberAt(v pci.Value, path ...string) int64 {
	n, _ := v.At(path...).Int64()
	return n
}
