package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"sort"
	"sync/atomic"

	"github.com/bizra/bizra/fsm/accounting"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/computemarket"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/fsm/patterns"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// PageMax is the maximum number of items that a query returns.
const PageMax = kv.PageMax

// View is a consistent, read-only snapshot of the state. It must be closed.
type View struct {
	snap         store.Snapshot
	archive      ledger.Archive
	region       string
	head         headRecord
	meta         replicaMeta
	lastHead     *atomic.Pointer[cachedHead]
	proofIndex   *proofIndex
	sealedStates *sealedStates
	doc          *activeDocument     // when the view was opened; nil before genesis
	market       *cachedMarketStatus // when the view was opened; nil if it had not been computed
	size         int64               // of the ledger; 0 if it must be read from snap
	agents       *registry.ViewCache // of the view's state; may be nil
	onClose      func()              // called once the view is closed; may be nil
}

// View opens a view of the current state. Any goroutine may call it.
func (m *Machine) View() (*View, error) {
	// Every view needs two records, which the machine caches after each commit. The cache is nil during a commit.
	cached := m.lastCommit.Load()
	v, err := m.newView().Reopen(m.st)
	if err != nil {
		return nil, err
	}

	// If a commit overlapped the opening of the snapshot, the cached records may not match it, so read them from the
	// snapshot.
	if cached == nil || m.lastCommit.Load() != cached {
		return v.loadRecords()
	}

	v.meta = cached.meta
	v.head = cached.head
	v.size = cached.size
	v.agents = cached.agents
	return v, nil
}

// committedRecords caches the two records that every view needs. Reading them would take most of the time of opening a
// view. It also has the ledger's size, and the agents that views of this state have read.
type committedRecords struct {
	meta   replicaMeta
	head   headRecord
	size   int64
	agents *registry.ViewCache
}

// Viewer captures what a view needs from the machine's memory now, and returns a function that opens a view from that
// and a store. The store must have the content that the machine's store has now. The function does not use the machine,
// which may have moved on or been closed, so the simulator can read copies of earlier states. Any goroutine may call
// Viewer and its result.
func (m *Machine) Viewer() func(st store.Store) (*View, error) {
	template := m.newView()
	return func(st store.Store) (*View, error) {
		// Reopen copies the template, and gives the copy a snapshot of st.
		v, err := template.Reopen(st)
		if err != nil {
			return nil, err
		}
		return v.loadRecords()
	}
}

// newView returns a view with the machine's in-memory values, but without a store. [View.Reopen] makes it usable.
func (m *Machine) newView() View {
	return View{
		archive:      m.cfg.Archive,
		region:       m.cfg.Region,
		lastHead:     &m.lastHead,
		proofIndex:   m.proofIndex,
		sealedStates: &m.sealedStates,
		doc:          m.activeDoc.Load(),
		market:       m.marketStatus.Load(),
	}
}

// loadRecords reads the two records that every view needs from its snapshot: the replica's counters, and the head
// record with the region's global values. After an error, the view is closed.
func (v *View) loadRecords() (*View, error) {
	_, err := kv.Load(v.snap, []byte{keyMeta}, &v.meta)
	if err := errors.Join(v.loadHead(), err); err != nil {
		return nil, errors.Join(err, v.snap.Close())
	}
	return v, nil
}

// Reopen returns a copy of v that reads from a new snapshot of st, without decoding anything. The store must have the
// content that it had for v, which may be closed.
func (v View) Reopen(st store.Store) (*View, error) {
	snap, err := st.Snapshot()
	if err != nil {
		return nil, fmt.Errorf("read the state: %w", err)
	}

	v.snap = snap
	v.size = 0
	v.agents = nil
	v.onClose = nil
	return &v, nil
}

// cachedHead caches the head that was last written or read. Decoding it takes most of the time of opening a view.
type cachedHead struct {
	record []byte
	head   headRecord
}

// saveHead writes the head record, which holds the region's global values, to m.txn, and caches it so that views need
// not decode it.
func (m *Machine) saveHead() error {
	record, err := kv.Marshal(&m.head)
	if err != nil {
		return fmt.Errorf("encode state %q: %w", stateHead, err)
	}
	m.txn.Set(stateHead.Key(""), record)
	m.lastHead.Store(&cachedHead{record, m.head})
	return nil
}

// loadHead reads the head record, which holds the region's global values, from the view's snapshot. It skips decoding
// if the bytes equal the cached ones.
func (v *View) loadHead() error {
	key := stateHead.Key("")
	record, err := v.snap.Get(key)
	if last := v.lastHead.Load(); err == nil && last != nil && bytes.Equal(record, last.record) {
		v.head = last.head
		return nil
	}

	found, err := kv.Load(v.snap, key, &v.head)
	if found {
		v.lastHead.Store(&cachedHead{record, v.head})
	}
	return err
}

// Close releases the view.
func (v *View) Close() error {
	err := v.snap.Close()
	if v.onClose != nil {
		v.onClose()
		v.onClose = nil
	}
	return err
}

// OnClose registers a function that Close calls, so that a caller can keep the store open until then.
func (v *View) OnClose(done func()) { v.onClose = done }

// moduleSnapshot returns what a module of the state machine, such as approvals, needs to query this view: the state,
// its time, and the active federation document and policy.
func (v *View) moduleSnapshot() module.Snapshot {
	snapshot := module.Snapshot{State: v.snap, Latest: v.head.latestTime(), Entry: v.Entry}
	if v.doc != nil {
		snapshot.Doc = v.doc.doc
		snapshot.Region, _ = snapshot.Doc.Region(v.region) // the machine adopts no document without its region
		snapshot.Policy = v.doc.effective
	}
	return snapshot
}

// Region returns the name of the region.
func (v *View) Region() string { return v.region }

// Ledger returns the ledger for reading.
func (v *View) Ledger() ledger.View {
	return ledger.View{Reader: v.snap, Archive: v.archive, KnownSize: v.size}
}

// Approvals returns the requests and approvals for reading.
func (v *View) Approvals() approvals.View { return approvals.NewView(v.moduleSnapshot()) }

// Accounting returns the quotas, reputations and spending of agents for reading.
func (v *View) Accounting() accounting.View {
	return accounting.NewView(v.moduleSnapshot(), v.head.SelfRegistered)
}

// Memories returns the memories and erasures for reading.
func (v *View) Memories() memories.View { return memories.NewView(v.snap) }

// Patterns returns the offered patterns for reading.
func (v *View) Patterns() patterns.View { return patterns.NewView(v.moduleSnapshot()) }

// Trading returns the holders and licenses of the market for reading. See also [View.Market].
func (v *View) Trading() computemarket.View { return computemarket.NewView(v.snap) }

// LogTimeMillis returns the log time of the last entry, or 0 before genesis.
func (v *View) LogTimeMillis() int64 { return v.head.TimeMillis }

// ClockAt returns the Unix milliseconds that the leader's clock shows at a later log time, if nobody sets the clocks.
func (v *View) ClockAt(logMillis int64) int64 {
	return v.head.latestTime().ClockAt(logMillis)
}

// AheadMillis returns how far log time was ahead of the leader's clock at the last entry.
func (v *View) AheadMillis() int64 { return v.head.AheadMillis }

// Document returns the active federation document, or [ErrNotFound] before genesis. The caller must not change it.
func (v *View) Document() (*federation.Document, error) {
	// The cached document is the machine's, which may already belong to another commit than this view.
	if v.doc != nil && v.doc.digest == v.head.DocumentDigest {
		return v.doc.doc, nil
	}
	b, err := documents.LoadText(v.snap, v.head.DocumentDigest)
	if err != nil {
		return nil, fmt.Errorf("federation document: %w", err)
	}
	return federation.Parse(b)
}

// DocumentAt returns the document under which the entry at an index was evaluated. See [documents.View.At].
func (v *View) DocumentAt(index int64) (*federation.Document, error) { return v.Documents().At(index) }

// constitution returns the active constitution (the federation's policy), or nil before genesis.
func (v *View) constitution() *constitution.Constitution {
	if v.doc == nil {
		return nil
	}
	return &v.doc.doc.Constitution
}

// Receipt returns the receipt of the proof with a digest, or [ErrNotFound] if the ledger does not have the proof.
func (v *View) Receipt(digest [32]byte) (Receipt, error) {
	e, err := v.EntryOf(digest)
	if err != nil {
		return Receipt{}, err
	}
	return receiptOf(e, v.doc), nil
}

// EntryOf returns the entry of the proof with a digest, or [ErrNotFound].
func (v *View) EntryOf(digest [32]byte) (*entry.Entry, error) {
	er, err := v.entryReader()
	if err != nil {
		return nil, err
	}
	e, err := er.find(proofKey{byDigest, fingerprint(digest[:])}, matchDigest(digest))
	if err != nil {
		return nil, fmt.Errorf("proof %s: %w", hexOf(digest[:]), err)
	}
	return e, nil
}

// HasProofs reports for each proof whether it has a ledger entry. For a new proof, it usually reads only memory.
func (v *View) HasProofs(proofs []*pci.Envelope) ([]bool, error) {
	size, err := v.Ledger().Size()
	if err != nil {
		return nil, err
	}

	// Reading where the ledger was pruned would take longer than searching for a new proof. So the first search
	// includes the pruned entries.
	all := entryReader{Getter: v.snap, size: size, committed: v.snap, proofIndex: v.proofIndex}

	// The index does not cover the latest entries. Load their summaries once for all proofs.
	tail, err := all.unindexedRows()
	if err != nil {
		return nil, err
	}

	found := make([]bool, len(proofs))
	for i, proof := range proofs {
		digest := proof.Digest()
		_, err := all.findWithTail(tail, proofKey{byDigest, fingerprint(digest[:])}, matchDigest(digest))

		// Any other result may have come from a pruned entry.
		if !errors.Is(err, ErrNotFound) {
			_, err = v.EntryOf(digest)
		}
		if err != nil && !errors.Is(err, ErrNotFound) {
			return nil, err
		}
		found[i] = err == nil
	}
	return found, nil
}

// EntryByEnvelopeID returns the latest entry whose envelope has an ID, or [ErrNotFound].
func (v *View) EntryByEnvelopeID(id string) (*entry.Entry, error) {
	er, err := v.entryReader()
	if err != nil {
		return nil, err
	}

	e, err := er.find(proofKey{byEnvelopeID, hashedFingerprint([]byte(id))}, func(e *entry.Entry) bool {
		return e.Envelope != nil && e.Envelope.EnvelopeID == id
	})
	if err != nil {
		return nil, fmt.Errorf("envelope %q: %w", id, err)
	}
	return e, nil
}

// ReceiptOf returns the receipt of the proof in an entry. The entry must have one.
func (v *View) ReceiptOf(e *entry.Entry) Receipt { return receiptOf(e, v.doc) }

// Entry returns the entry at an index. See also [View.EntryBytes].
func (v *View) Entry(index int64) (*entry.Entry, error) {
	b, err := v.EntryBytes(index)
	if err != nil {
		return nil, err
	}
	return entry.Parse(b)
}

// CheckpointCount returns the number of checkpoints.
func (v *View) CheckpointCount() int64 { return v.meta.CheckpointCount }

// CheckpointAt returns the checkpoint with a number, [ErrNotFound] or [merkle.ErrPruned]. A voter discards some
// checkpoints before its latest [RecentCheckpointsKept], so use [View.NextCheckpoint] to iterate.
func (v *View) CheckpointAt(number int64) (*entry.UnsignedCheckpoint, error) {
	return loadCheckpoint(v.snap, number)
}

// NextCheckpoint returns the first stored checkpoint whose number is at least number, or [ErrNotFound].
func (v *View) NextCheckpoint(number int64) (*entry.UnsignedCheckpoint, error) {
	return loadNextCheckpoint(v.snap, number)
}

// Withheld returns the number of checkpoints that this replica has withheld.
func (v *View) Withheld() int64 { return v.meta.WithheldCount }

// WithheldAt returns the withheld checkpoint with a number. A checkpoint is withheld from signing if too many others
// are awaiting certificates, or if the region needs new keys. Nobody signs it, but the region's voters compare it. Only
// the latest [WithheldKept] are kept; for others, the error is [ErrNotFound].
func (v *View) WithheldAt(number int64) (*entry.UnsignedCheckpoint, error) {
	return loadCheckpointByKey(v.snap, withheldKey(number))
}

// CheckpointFrom returns the number of the first checkpoint that covers at least size entries, or else the number of
// checkpoints. It returns [merkle.ErrPruned] if that may be a checkpoint which this replica does not have.
func (v *View) CheckpointFrom(size int64) (int64, error) {
	return findCheckpointNumber(v.snap, v.meta.CheckpointCount, size)
}

// CheckpointCovering returns the number of the first stored checkpoint that covers at least size entries, or else the
// number of checkpoints. Unlike [View.CheckpointFrom], it never returns [merkle.ErrPruned], so it is for callers that
// can use a later checkpoint instead of a deleted one.
func (v *View) CheckpointCovering(size int64) (int64, error) {
	number, _, err := searchCheckpoints(v.snap, v.meta.CheckpointCount, size)
	return number, err
}

// findCheckpointNumber returns the number of the first checkpoint that covers at least size entries, or checkpointCount
// if there is none. It returns [merkle.ErrPruned] if an earlier checkpoint that was deleted may also have matched.
func findCheckpointNumber(g store.Reader, checkpointCount, size int64) (int64, error) {
	number, certain, err := searchCheckpoints(g, checkpointCount, size)
	if err == nil && !certain {
		err = fmt.Errorf("the checkpoint of %d entries: %w", size, ledger.NewPrunedError(g))
	}
	return number, err
}

// searchCheckpoints binary-searches for the first stored checkpoint that covers at least size entries. It returns that
// checkpoint's number, or checkpointCount if there is none. certain is false if an earlier checkpoint that was pruned
// or discarded may also have matched.
func searchCheckpoints(g store.Reader, checkpointCount, size int64) (number int64, certain bool, readErr error) {
	var found *entry.UnsignedCheckpoint
	from := sort.Search(int(checkpointCount), func(i int) bool {
		s, err := loadNextCheckpoint(g, int64(i))
		if err != nil {
			readErr = err
			return true
		}
		if s.Size < size {
			return false
		}

		found = s
		return true
	})
	if readErr != nil || found == nil {
		return checkpointCount, true, readErr
	}

	// The checkpoints from number from up to found.Number are missing. Sizes increase, so none of them matches if found
	// has exactly the size.
	return found.Number, found.Size == size || found.Number == int64(from), nil
}
