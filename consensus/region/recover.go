package region

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
)

// A region that has lost most of its disks can continue from one of them
// (docs/design/reasons.md#a-recovered-region-gets-new-keys). The surviving voter creates a snapshot of its own state,
// with a Raft configuration that lists only itself. It installs that like a snapshot from another voter
// (snapshot_swap.go). A crash therefore leaves the region either unchanged or recovered.

// Recovery turns the data directory of a stopped voter or read replica into that of its region's only voter. The caller
// builds the new state in Dir, and then calls PrepareAttachments, Install and Close.
type Recovery struct {
	id         raft.ServerID
	snapshots  *snapshotStore
	raftDir    string
	log        LogBacking
	stored     logState
	newRaftDir string // a read replica's new Raft store, which Install renames; "" on a voter

	Dir         string // of the new state
	Index, Term uint64 // of the next command
	// Alone is true if Raft's configuration has no other voter, as after a recovery. Its whole log is then committed.
	Alone bool

	// Damage says why the voter cannot start with its Raft store, or is nil. The recovery uses what can still be read.
	Damage error
	// Unread is the number of Raft entries that are known to be lost to that damage. [Recovery.Replay] sets it.
	Unread uint64
	// AttachmentDamage says which attachment file is damaged, or is nil. [Recovery.Replay] sets it.
	AttachmentDamage error
}

// OpenRecovery begins to turn a stopped voter into the only voter of a region that has lost its majority. It opens the
// Raft store, and copies its state to Recovery.Dir. copyState must durably copy a state directory. If the store is
// damaged, the recovery uses what is still readable, and sets Recovery.Damage.
func OpenRecovery(
	dataDir string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	return openRecovery(&disk{}, dataDir, id, copyState, logger)
}

// openRecovery implements [OpenRecovery], with a disk that tests can interrupt. To rebuild a region from one surviving
// voter, it opens that voter's Raft store, even a damaged one, and copies its state to a working directory.
func openRecovery(
	d *disk, dataDir string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	store := &snapshotStore{
		dir:      filepath.Join(dataDir, snapshotsName),
		stateDir: filepath.Join(dataDir, stateName),
		disk:     d,
		logger:   logger,
	}
	raftDir := filepath.Join(dataDir, raftName)
	if found, err := exists(raftDir); err != nil || !found {
		return nil, errors.Join(err, fmt.Errorf("%w: %s: use a voter that still has its disk", errNoStore, dataDir))
	}

	// Without the snapshot's pointer, the log may lack the Raft configuration, so it counts as damaged too.
	damage := openSnapshots(store)
	if isSwapping, err := SwapUnfinished(dataDir); err != nil || isSwapping || (damage != nil && !IsDamaged(damage)) {
		return nil, errors.Join(damage, err)
	}

	r = &Recovery{id: id, snapshots: store, raftDir: raftDir}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
			r = nil
		}
	}()

	if err = damage; err == nil {
		err = r.openIntactLog()
	}
	if IsDamaged(err) {
		r.Damage = err
		err = r.openDamagedLog()
	}
	if err != nil {
		return r, err
	}

	// The next command must follow both the log and the snapshot.
	r.Term = max(r.stored.term, bootstrapIndexTerm) // a damaged store may have lost its term
	r.Index = r.stored.last + 1
	if p := store.latest(); p != nil {
		r.Term = max(r.Term, p.Term)
		r.Index = max(r.Index, p.Index+1)
	}

	// Name the copy like a received snapshot, because Install swaps it in the same way.
	r.Dir = store.path(fmt.Sprintf("%srecovery-%d", incomingPrefix, r.Index))
	return r, copyState(store.stateDir, r.Dir)
}

// openIntactLog opens and verifies the Raft store, and records whether this node is the only voter in it. If the store
// is damaged, the error satisfies [IsDamaged].
func (r *Recovery) openIntactLog() (err error) {
	if r.log, err = openLog(r.snapshots.disk, r.raftDir, r.snapshots.logger); err != nil {
		return err
	}
	if r.stored, err = readLogState(r.log, r.snapshots.latest()); err != nil {
		return errors.Join(err, r.closeLog())
	}
	if !r.stored.hasCommands {
		return errors.New("this data directory's Raft log is empty: use a voter that has the ledger")
	}

	r.Alone, err = r.isOnlyVoter()
	return err
}

// OpenReadReplicaRecovery is [OpenRecovery] for the data directory of a read replica, which has never voted and has its
// state in stateDir. It creates a Raft store under a temporary name. The data directory remains a read replica's until
// [Recovery.Install] renames that store, as its last step.
func OpenReadReplicaRecovery(
	dataDir, stateDir string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	return openReadReplicaRecovery(&disk{}, dataDir, stateDir, id, copyState, logger)
}

// openReadReplicaRecovery implements [OpenReadReplicaRecovery], with a disk that tests can interrupt. To rebuild a
// region from a read replica, which has a state but no Raft store, it creates an empty store under a temporary name,
// and copies the state to a working directory.
func openReadReplicaRecovery(
	files *disk, dataDir, stateDir string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	if found, err := exists(stateDir); err != nil || !found {
		return nil, errors.Join(err, fmt.Errorf("%w: %s has no ledger either: use a node that has it",
			errNoStore, dataDir))
	}

	r = &Recovery{
		id:         id,
		newRaftDir: filepath.Join(dataDir, newRaftName),
		Term:       bootstrapIndexTerm,
		Index:      bootstrapIndexTerm,
		snapshots: &snapshotStore{
			dir:      filepath.Join(dataDir, snapshotsName),
			stateDir: filepath.Join(dataDir, stateName),
			disk:     files,
			logger:   logger,
		},
	}

	// Start from scratch, in case an earlier attempt was interrupted.
	for _, leftover := range []string{r.newRaftDir, r.snapshots.dir, r.snapshots.stateDir} {
		if err := files.remove(leftover); err != nil {
			return nil, err
		}
	}

	if err := openSnapshots(r.snapshots); err != nil {
		return nil, err
	}
	if r.log, err = openLog(files, r.newRaftDir, logger); err != nil {
		return nil, err
	}

	err = r.log.SetUint64([]byte(currentTermKey), r.Term)
	if err == nil {
		r.Dir = r.snapshots.path(incomingPrefix + "recovery")
		err = copyState(stateDir, r.Dir)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// isOnlyVoter reports whether the latest Raft configuration, from the snapshot or the log, lists no other voter.
func (r *Recovery) isOnlyVoter() (bool, error) {
	var c raft.Configuration
	from := uint64(0)
	if p := r.snapshots.latest(); p != nil {
		c = p.Configuration
		from = p.Index + 1
	}

	for index := max(from, r.stored.first, 1); index <= r.stored.last; index++ {
		var entry raft.Log
		err := r.log.GetLog(index, &entry)
		if err == nil && entry.Type == raft.LogConfiguration {
			c, err = decodeConfiguration(entry.Data)
		}
		if err != nil {
			return false, fmt.Errorf("read entry %d of the Raft log: %w", index, err)
		}
	}

	// A single server has committed the whole log, even under another ID, as when this node has lost its key.
	isOther := func(s raft.Server) bool { return s.Suffrage == raft.Voter && s.ID != r.id }
	return len(c.Servers) == 1 || !slices.ContainsFunc(c.Servers, isOther), nil
}

// Replay applies the Raft entries that the recovered state lacks, and restores their attachments. The entries include
// everything that this voter acknowledged, and perhaps entries that were never committed. In a damaged log, it stops at
// the first unreadable entry.
func (r *Recovery) Replay(state StateMachine) error {
	// The state may be ahead of the log, and would skip a next command whose index it has already applied.
	applied, term := state.AppliedIndex()
	r.Index = max(r.Index, applied+1)
	r.Term = max(r.Term, term)

	// The snapshot also covers entries other than commands, which the state's applied index does not count.
	if p := r.snapshots.latest(); p != nil && applied >= p.Applied {
		applied = max(applied, p.Index)
	}
	if r.Damage == nil && r.stored.last > applied && r.stored.first > applied+1 {
		return fmt.Errorf("%w: the state is at index %d, and the log begins at %d",
			errBehindSnapshot, applied, r.stored.first)
	}

	replayed, err := r.applyEntries(state, applied)
	if err != nil {
		return err
	}

	// Count the entries that a damaged log has lost.
	r.Unread = max(r.stored.last, replayed) - replayed

	// The snapshot that Install creates lets the Raft log's copies of the attachments be overwritten, so copy them into
	// the new state.
	log, err := attachmentstore.LoadLog(r.log, r.attachmentsDir(), r.snapshots.latestIndex())
	if err != nil {
		return err
	}
	if err := log.RestoreTo(r.Dir, state, replayed); err != nil {
		return err
	}
	return r.verifyAttachments(log, state)
}

// verifyAttachments reads all attachments, and sets r.AttachmentDamage if any is lost.
func (r *Recovery) verifyAttachments(log *attachmentstore.Log, state StateMachine) error {
	erasures, err := state.Erasures(0)
	if err != nil {
		return err
	}

	_, err = log.Verify(erasures)
	if errors.Is(err, attachmentstore.ErrDamaged) {
		r.AttachmentDamage = err
		return nil
	}
	return err
}

// applyEntries applies the commands in the log after an index, and returns the last index that it has reached. It
// raises r.Term to the highest term that it sees.
func (r *Recovery) applyEntries(state StateMachine, after uint64) (reached uint64, err error) {
	for reached = after; reached < r.stored.last; reached++ {
		var entry raft.Log
		err := r.log.GetLog(reached+1, &entry)

		// Later entries depend on the unreadable one, so the region continues without them too.
		if r.Damage != nil && errors.Is(err, raft.ErrLogNotFound) {
			break
		}
		if err != nil {
			return reached, fmt.Errorf("read entry %d of the Raft log: %w", reached+1, err)
		}

		r.Term = max(r.Term, entry.Term)
		if entry.Type != raft.LogCommand {
			continue
		}
		if _, err := state.Apply([]fsm.Command{{Index: entry.Index, Term: entry.Term, Data: entry.Data}}); err != nil {
			return reached, err
		}
	}
	return reached, nil
}

func (r *Recovery) attachmentsDir() string {
	return filepath.Join(filepath.Dir(r.snapshots.dir), attachmentsName)
}

// PrepareAttachments gives the data directory an attachment store with which a voter can start. It gives up the damaged
// attachments and those of lost entries, and copies those of repair.Backup, except the erased ones.
func (r *Recovery) PrepareAttachments(repair attachmentstore.Repair) error {
	if r.AttachmentDamage != nil || repair.HasLostEntries {
		repair.StateDir = r.Dir
		if err := repair.Run(r.attachmentsDir()); err != nil {
			return err
		}
	}

	store, err := attachmentstore.Open(r.attachmentsDir())
	if err != nil {
		return err
	}

	store.Forbid(slices.Concat(repair.Erasures, repair.LostErasures))
	if repair.Backup != "" {
		err = store.CopyBefore(repair.Backup, repair.Entries, repair.IsSigned)
	}
	return errors.Join(err, store.Close())
}

// MarkLost records that the inputs of these ledger entries are lost. Call [Recovery.PrepareAttachments] first.
func (r *Recovery) MarkLost(entries []int64) error {
	store, err := attachmentstore.Open(r.attachmentsDir())
	if err != nil {
		return err
	}
	return errors.Join(store.Add(attachmentstore.EncodeLossMarkers(entries)), store.Close())
}

// Install completes a recovery. It installs the new state, whose store must be closed, like a received snapshot whose
// Raft configuration lists only this node. applied is the index of the new state's last command. On a voter, the region
// is recovered as soon as the swap marker, the file snapshots/swap, exists; after a crash, the next start completes the
// rest.
func (r *Recovery) Install(applied uint64) error {
	size, err := dirSize(r.Dir)
	if err != nil {
		return err
	}

	p := &snapshotPointer{
		Index: applied, Term: r.Term, ConfigurationIndex: applied, Applied: applied, StateBytes: size,
		Configuration: raft.Configuration{
			Servers: []raft.Server{{Suffrage: raft.Voter, ID: r.id, Address: raft.ServerAddress(r.id)}},
		},
	}

	snaps := r.snapshots
	if err := errors.Join(snaps.disk.syncDir(r.Dir), snaps.disk.writePointer(r.Dir+"."+pointerName, p)); err != nil {
		return err
	}

	id := filepath.Base(r.Dir)[len(incomingPrefix):]
	// From now on, Close must not remove the new state. The next start does, unless the swap marker names it.
	r.Dir = ""
	if err := snaps.disk.writeFile(snaps.path(swapName), []byte(id)); err != nil {
		return err
	}

	// Remove no leftovers after a failed swap, because they may be the only copies of the state.
	if err := snaps.finishSwap(id); err != nil {
		return err
	}
	if err := snaps.removeLeftovers(); err != nil {
		return err
	}
	if err := r.releaseStaged(applied); err != nil {
		return err
	}
	if r.Damage != nil {
		return r.replaceDamagedLog()
	}
	if r.newRaftDir == "" {
		return nil
	}

	// A read replica becomes a voter when its new Raft store is renamed into place.
	if err := r.closeLog(); err != nil {
		return err
	}
	return snaps.disk.rename(r.newRaftDir, filepath.Join(filepath.Dir(r.newRaftDir), raftName))
}

// releaseStaged overwrites the staged attachments, which the installed snapshot has made obsolete. Those of lost
// entries would otherwise stay, because no erasure names them.
func (r *Recovery) releaseStaged(snapshot uint64) error {
	log, err := attachmentstore.LoadLog(r.log, r.attachmentsDir(), snapshot)
	if err != nil {
		return err
	}
	return log.Release(snapshot)
}

// closeLog closes the Raft store, and unsets it so that Close does not close it again.
func (r *Recovery) closeLog() error {
	log := r.log
	r.log = nil
	return closeNamed("the Raft log", log)
}

// Close closes the Raft store, and removes the new state unless it was installed. For a read replica whose recovery is
// incomplete, it also removes the new Raft store and the snapshots.
func (r *Recovery) Close() error {
	var err error
	if r.Dir != "" {
		err = r.snapshots.removeStateCopy(r.Dir)
	}
	if r.log == nil {
		return err
	}

	err = errors.Join(err, r.closeLog())
	if r.newRaftDir != "" {
		err = errors.Join(err, os.RemoveAll(r.newRaftDir), os.RemoveAll(r.snapshots.dir))
	}
	return err
}
