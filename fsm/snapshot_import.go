package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// Errors of an import.
var (
	// ErrSnapshot is returned if a snapshot is malformed, or differs from what its certificate covers. Discard the
	// store, and fetch another snapshot.
	ErrSnapshot = errors.New("invalid snapshot")
	// ErrBatch is returned if a batch is not the next part of the certified ledger. The import has not changed.
	ErrBatch = errors.New("the batch is not the next part of the certified ledger")
	// ErrNoImport is returned by [ResumeImport] if the store does not have a whole, verified snapshot. Discard it.
	ErrNoImport = errors.New("no import is in progress")
)

// An import commits when it has collected this many writes or bytes. That bounds its memory, except for the activity
// map.
const (
	importWritesMax = 4096
	importBytesMax  = 4 << 20
)

// importEntriesMax limits the number of entries since the horizon. At the limit, their activity map takes 1 GiB.
const importEntriesMax = 1 << 33

// Kinds of temporary records of an unfinished import. Their keys begin with keyImport, which by itself holds the
// [importPosition].
const (
	tempRecord  = 'r' // ‖ index of a session's latest entry: the session's record from the snapshot
	tempSession = 's' // ‖ session ID: [sessionProgress]
	tempParent  = 'p' // ‖ head that a step extends, unless it was the session's latest: index of its entry, or 0
)

func tempKey(kind byte, id string) []byte { return append([]byte{keyImport, kind}, id...) }

func tempRecordKey(index int64) []byte {
	return append([]byte{keyImport}, kv.Numbered(tempRecord, index)...)
}

// importPosition is the progress of an import. It is saved with every commit, so that a crash loses little work.
type importPosition struct {
	_             struct{} `cbor:",toarray"`
	Unsigned      entry.UnsignedCheckpoint
	Certificate   []byte
	Verified      bool  // all records of the snapshot are stored, and match the certified state
	FirstEntry    int64 // first entry to import; before it, only hashes are imported
	LedgerStarted bool  // the ledger was initialized from [Batch.Edge]
	NextLeaf      int64 // index of the next leaf
	NextRow       int64 // index of the next entry whose row is missing
	Finished      bool
}

// Import fills a store from a snapshot and from the entries since its horizon. It executes nothing, and trusts only the
// checkpoint. Begin or resume it, call [Import.Add] until [Import.Next] returns false, and then [Import.Finish]. Until
// then, [Open] rejects the store. Only one goroutine at a time may use it.
type Import struct {
	st       store.Store
	txn      *kv.Tx
	position importPosition
}

func newImport(st store.Store) *Import {
	return &Import{st: st, txn: kv.NewTx(st, st)}
}

// BeginImport writes the untrusted records of a snapshot into an empty store, and compares them with the state hash in
// certificate. The caller must have verified the certificate. Its checkpoint is stored under checkpointNumber, which is
// local to each replica. After an error, such as [ErrSnapshot] or a [*VersionError], discard the store.
func BeginImport(
	ctx context.Context, st store.Store, cfg Config,
	certificate []byte, checkpointNumber int64, records iter.Seq2[SnapshotRecord, error],
) (*Import, error) {
	point, err := checkpoint.ParseUnverified(certificate)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSnapshot, err)
	}
	if point.Region() != cfg.Region || checkpointNumber < 0 || checkpointNumber >= point.Size {
		return nil, fmt.Errorf("%w: it is at checkpoint %d (%d entries) of region %q, "+
			"but this ledger belongs to region %q",
			ErrSnapshot, checkpointNumber, point.Size, point.Region(), cfg.Region)
	}

	failIfAny := func(_, _ []byte) error { return errors.New("import snapshot: the store is not empty") }
	if err := st.Scan(nil, nil, failIfAny); err != nil {
		return nil, err
	}

	imp := newImport(st)

	// The certificate does not cover the checkpoint's number, so a peer can lie about it. A false 0 would make this
	// replica believe that it has all earlier checkpoints.
	if point.Size > 1 {
		checkpointNumber = max(checkpointNumber, 1)
	}
	imp.position.Certificate = certificate
	imp.position.Unsigned = entry.UnsignedCheckpoint{
		Number: checkpointNumber, OriginLine: point.OriginLine, Size: point.Size, Root: point.Root, State: point.State,
		TimeMillis: point.TimeMillis, Document: point.Document, DocumentDigest: point.DocumentDigest,
	}

	loader := stateLoader{Import: imp, missingDocs: map[[32]byte]bool{}}
	for record, err := range records {
		if err := errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		if err := loader.addRecord(record); err != nil {
			return nil, err
		}
	}
	if err := loader.verify(cfg); err != nil {
		return nil, err
	}
	return imp, st.Sync()
}

// ResumeImport continues the snapshot import in a store, even one that has finished. It returns [ErrNoImport] if there
// is none for the region, or if it was interrupted before the snapshot's records were verified.
func ResumeImport(st store.Store, cfg Config) (*Import, error) {
	imp := newImport(st)
	if _, err := kv.Load(st, []byte{keyImport}, &imp.position); err != nil {
		return nil, err
	}
	if !imp.position.Verified || imp.Checkpoint().Region() != cfg.Region {
		return nil, ErrNoImport
	}
	return imp, nil
}

// checkImportFinished returns [ErrStop] if the store contains a partially imported snapshot.
func checkImportFinished(g store.Getter) error {
	var position importPosition
	found, err := kv.Load(g, []byte{keyImport}, &position)
	if err == nil && found && !position.Finished {
		return fmt.Errorf("%w: a snapshot import into this store has not finished", ErrStop)
	}
	return err
}

// Checkpoint returns the certified checkpoint that the store will match when the import is finished.
func (imp *Import) Checkpoint() *checkpoint.Checkpoint { return imp.position.Unsigned.Checkpoint() }

// Progress returns how many entries the import has received, and how many it needs in all.
func (imp *Import) Progress() (done, total int64) {
	// Before its first entry, the import receives only leaf hashes, which do not count.
	return max(imp.position.NextLeaf-imp.position.FirstEntry, 0), imp.position.Unsigned.Size - imp.position.FirstEntry
}

// commit atomically commits imp.txn together with next, the position at which the import would resume.
func (imp *Import) commit(next importPosition) error {
	defer imp.txn.Reset()

	if err := kv.Save(imp.txn, []byte{keyImport}, &next); err != nil {
		return err
	}
	if err := imp.st.Commit(imp.txn.Writes()); err != nil {
		return fmt.Errorf("import snapshot: %w", err)
	}
	imp.position = next
	return nil
}

// stateLoader writes the records of a snapshot to the store, and rebuilds the state commitment from them.
type stateLoader struct {
	*Import
	lastKey       []byte              // key of the previous state record
	changes       []prefixtree.Change // not yet in the tree
	bufferedBytes int                 // of the values in the transaction
	head          headRecord
	activity      *activityMap      // nil until all state records have arrived
	missingDocs   map[[32]byte]bool // documents that the state references, and that have not arrived yet
}

// addRecord stores one untrusted record of the snapshot, and commits if enough are buffered. It returns [ErrSnapshot]
// for an invalid record, or one of a kind that the checkpoint does not cover.
func (l *stateLoader) addRecord(r SnapshotRecord) (err error) {
	if err := store.CheckWrites([]store.Write{{Key: r.Key, Value: r.Value}}); err != nil {
		return fmt.Errorf("%w: %w", ErrSnapshot, err)
	}

	switch {
	case r.Key[0] == kv.State:
		err = l.addState(r)
	case r.Key[0] == keyRecord:
		// The record of a session.
		err = l.addSession(r)
	case documents.IsTextKey(r.Key):
		// A federation document. It is accepted only if the state references it.
		err = documents.ImportText(l.txn, r.Key, r.Value, l.missingDocs)
	default:
		err = errors.New("not covered by the checkpoint")
	}
	if err != nil {
		return fmt.Errorf("%w: record %.80q: %w", ErrSnapshot, r.Key, err)
	}

	l.bufferedBytes += len(r.Value)
	if l.bufferedBytes < importBytesMax && len(l.txn.Writes()) < importWritesMax {
		return nil
	}
	_, err = l.flush()
	return err
}

// flush commits the snapshot's records so far, and returns the root of the prefix tree, the Merkle tree over them.
func (l *stateLoader) flush() (root [32]byte, err error) {
	if root, err = prefixtree.Update(l.txn.Txn, l.changes); err != nil {
		return root, err
	}

	l.changes = l.changes[:0]
	l.bufferedBytes = 0
	return root, l.commit(l.position)
}

// addState stores one of the snapshot's state records, and queues it for the prefix tree, the Merkle tree over them.
// These records must arrive in ascending key order, and before all session records.
func (l *stateLoader) addState(r SnapshotRecord) error {
	// The first session record creates l.activity.
	if l.activity != nil || bytes.Compare(l.lastKey, r.Key) >= 0 {
		return errors.New("record is out of order")
	}

	l.lastKey = append(l.lastKey[:0], r.Key...)
	l.txn.Set(r.Key, r.Value)
	hash := prefixtree.ValueHash(r.Value)
	l.changes = append(l.changes, prefixtree.Change{Key: prefixtree.KeyHash(r.Key), Value: &hash})

	switch {
	case bytes.Equal(r.Key, stateHead.Key("")):
		// The import needs the region's global values, such as the oldest entry that execution may read.
		return kv.Unmarshal(r.Value, &l.head)
	case bytes.HasPrefix(r.Key, statePermanentEntry.Key("")):
		return l.indexDocumentEntry(r)
	}
	return nil
}

// indexDocumentEntry checks a snapshot record that holds a copy of a ledger entry, which the state keeps so that it
// survives pruning. If the entry references a federation document, it indexes the reference and adds the document to
// l.missingDocs, which the snapshot must still supply.
func (l *stateLoader) indexDocumentEntry(record SnapshotRecord) error {
	entry, err := entry.Parse(record.Value)
	if err != nil {
		return err
	}

	// Reject a copy under a wrong or future index. A later entry would overwrite such a forged record, and so hide it
	// from later verifications, but would not undo what is derived from it here.
	if !bytes.Equal(record.Key, permanentEntryKey(entry.Index)) || entry.Index >= l.position.Unsigned.Size {
		return fmt.Errorf("it has entry %d of %d", entry.Index, l.position.Unsigned.Size)
	}

	documents.ImportEntry(l.txn, entry, l.missingDocs)
	return nil
}

// initActivityMap creates an empty activity map, the bitmap that marks each session's latest entry, unless there is
// one. It covers the entries from the horizon to the snapshot's checkpoint. No state record may follow.
func (l *stateLoader) initActivityMap() error {
	if l.activity != nil {
		return nil
	}

	// The snapshot's records are not verified yet, so its horizon must not cause an unbounded allocation.
	horizon := l.head.History.Horizon
	if horizon < 0 || horizon >= l.position.Unsigned.Size || l.position.Unsigned.Size-horizon > importEntriesMax {
		return fmt.Errorf("its horizon is entry %d of %d", horizon, l.position.Unsigned.Size)
	}

	l.activity = &activityMap{firstChunk: int(horizon / entry.ChunkEntries)}

	// Clearing the last bit grows the map to its full length, on which its root depends.
	l.activity.set(l.position.Unsigned.Size-1, false)
	return nil
}

// addSession stores a session's record from the snapshot temporarily, and marks the session's latest entry in the
// activity map, a bitmap that the state hash covers. [Import.verifySessionRecord] checks the record when that entry
// arrives.
func (l *stateLoader) addSession(r SnapshotRecord) error {
	if err := l.initActivityMap(); err != nil {
		return err
	}

	// The key has the index of that entry. Before the horizon, the session would have expired.
	index, err := kv.ParseIndex(r.Key[1:])
	if err != nil || index < l.head.History.Horizon || index >= l.position.Unsigned.Size || l.activity.isActive(index) {
		return errors.New("it is not the only record of an entry after the horizon")
	}

	l.activity.set(index, true)
	l.txn.Set(tempRecordKey(index), r.Value)
	return nil
}

// verify checks that the snapshot's records reproduce the state hash in the certified checkpoint, and that no
// federation document is missing. It then marks the import as verified, and sets where the ledger import starts.
func (l *stateLoader) verify(cfg Config) error {
	if err := l.initActivityMap(); err != nil {
		return fmt.Errorf("%w: %w", ErrSnapshot, err)
	}

	treeRoot, err := l.flush()
	if err != nil {
		return err
	}
	if entry.StateHash(l.activity.root(), treeRoot) != l.position.Unsigned.State {
		return fmt.Errorf("%w: its records do not reproduce the certified state", ErrSnapshot)
	}
	if len(l.missingDocs) > 0 {
		return fmt.Errorf("%w: missing %d federation documents that the ledger references",
			ErrSnapshot, len(l.missingDocs))
	}

	// Trust the state version only after the state is verified. Otherwise a peer could trick the operator into
	// installing another binary.
	if cfg.StateVersions == nil {
		cfg.StateVersions = KnownStateVersions()
	}
	if _, err := cfg.findStateVersion(l.head.StateVersion, ""); err != nil {
		return err
	}

	// A replica needs entries from the horizon on, because execution may read them, and leaf hashes from the earlier
	// hash horizon on, for consistency proofs.
	next := l.position
	next.Verified = true
	next.FirstEntry = roundDownToGroup(l.head.History.Horizon)
	next.NextRow = next.FirstEntry
	next.NextLeaf = roundDownToGroup(l.head.History.HashHorizon)
	l.activity.save(l.txn)
	return l.commit(next)
}

// Next returns the part of the ledger that the import needs next, or false if it is complete.
func (imp *Import) Next() (want BatchRequest, more bool) {
	pos := &imp.position
	next := BatchRequest{From: pos.NextLeaf, First: pos.FirstEntry, Size: pos.Unsigned.Size, Edge: !pos.LedgerStarted}
	return next, pos.NextLeaf < pos.Unsigned.Size
}

// Add verifies an untrusted batch of ledger entries or leaf hashes against the root in the snapshot's checkpoint, and
// stores it. It returns [ErrBatch] if the batch is wrong, and [ErrSnapshot] if its entries show that a session's record
// in the snapshot was wrong.
func (imp *Import) Add(batch *Batch) error {
	defer imp.txn.Reset()

	if !imp.isNextBatch(batch) {
		return fmt.Errorf("%w: got %d hashes and %d entries starting at index %d",
			ErrBatch, len(batch.Hashes), len(batch.Entries), batch.From)
	}

	log, err := imp.openLog(batch)
	if err != nil {
		return err
	}
	if err := imp.appendLeaves(log, batch); err != nil {
		return fmt.Errorf("%w: %w", ErrBatch, err)
	}

	for i, data := range batch.Entries {
		if err := imp.scanEntry(batch.From+int64(i), data); err != nil {
			return err
		}
	}

	next := imp.position
	next.LedgerStarted = true
	next.NextLeaf = batch.endIndex()
	return imp.commit(next)
}

// isNextBatch reports whether a batch of the ledger starts where the snapshot import left off, and has the right kind
// of items: hashes before the first entry to import, and entries from there on.
func (imp *Import) isNextBatch(batch *Batch) bool {
	pos := &imp.position
	follows := batch.From == pos.NextLeaf

	// The source chooses where the first batch starts, because it may have pruned older hashes.
	if !pos.LedgerStarted {
		follows = batch.From >= 0 && batch.From <= pos.FirstEntry && batch.From == roundDownToGroup(batch.From)
	}
	if items := batch.endIndex() - batch.From; !follows || items == 0 || items > BatchItemsMax {
		return false
	}

	if batch.From < pos.FirstEntry {
		return len(batch.Entries) == 0 && batch.endIndex() <= pos.FirstEntry
	}
	return len(batch.Hashes) == 0
}

// appendLeaves appends a batch to the transaction, and verifies its consistency proof: the resulting ledger must be a
// prefix of the one in the snapshot's checkpoint.
func (imp *Import) appendLeaves(log *ledger.Log, batch *Batch) error {
	for _, leaf := range batch.Hashes {
		if err := log.AppendLeaf(imp.txn.Txn, leaf); err != nil {
			return err
		}
	}
	for _, entry := range batch.Entries {
		if _, err := log.Append(imp.txn.Txn, entry); err != nil {
			return err
		}
	}

	root, err := log.Root()
	if err != nil {
		return err
	}
	target := &imp.position.Unsigned
	return merkle.CheckConsistency(batch.Proof, target.Size, target.Root, log.Size(), root)
}

// openLog returns the ledger to which a batch is appended. For the first batch, it initializes the ledger in the
// transaction from the batch's edge: the hashes on the Merkle tree's right edge, which stand for all earlier entries.
func (imp *Import) openLog(batch *Batch) (*ledger.Log, error) {
	if imp.position.LedgerStarted {
		return ledger.Open(imp.st)
	}

	log, err := ledger.Begin(imp.txn.Txn, batch.From, batch.Edge, imp.position.FirstEntry)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBatch, err)
	}

	// The records that accompany each entry must start at the first imported entry too.
	truncateRows(imp.txn, imp.position.FirstEntry)
	return log, nil
}
