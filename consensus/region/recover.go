package region

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
)

// A region that has lost most of its disks can continue with one of them. The surviving voter creates a snapshot of
// its own state, with a Raft configuration that lists only itself. It installs that like a snapshot from another
// voter (swap.go). A crash therefore leaves the region either unchanged or recovered.

// Recovery turns the data directory of a stopped voter into that of its region's only voter.
type Recovery struct {
	id        raft.ServerID
	snapshots *snapshots
	log       LogBacking
	stored    logState
	made      string // new Raft store of a read replica, which gets its name at the end; "" on a voter

	Dir         string // of the new state
	Index, Term uint64 // of the next command
	// Alone is true if Raft's configuration has no other voter, as after a recovery. Its whole log is then committed.
	Alone bool
}

// OpenRecovery opens the Raft store of a data directory. copyState must copy the data directory's state durably into a
// directory.
func OpenRecovery(
	home string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	return openRecovery(&disk{}, home, id, copyState, logger)
}

func openRecovery(
	d *disk, home string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	store := &snapshots{
		dir:      filepath.Join(home, snapshotsName),
		stateDir: filepath.Join(home, stateName),
		disk:     d,
		logger:   logger,
	}
	if there, err := exists(filepath.Join(home, raftName, votesName)); err != nil || !there {
		return nil, errors.Join(err, fmt.Errorf("%w: %s: use a voter that still has its disk", errNoStore, home))
	}
	if err := openSnapshots(store); err != nil {
		return nil, err
	}

	log, err := openLog(d, filepath.Join(home, raftName), logger)
	if err != nil {
		return nil, err
	}

	r = &Recovery{id: id, snapshots: store, log: log}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
			r = nil
		}
	}()

	if r.stored, err = readLogState(log, store.newest()); err != nil {
		return r, err
	}
	if !r.stored.commands {
		return r, fmt.Errorf("%w: its Raft log is empty: use a voter that has the ledger", errNoStore)
	}

	if r.Alone, err = r.isOnlyVoter(); err != nil {
		return r, err
	}

	r.Term = r.stored.term
	r.Index = r.stored.last + 1
	if p := store.newest(); p != nil {
		r.Index = max(r.Index, p.Index+1)
	}

	r.Dir = store.path(fmt.Sprintf("%srecovery-%d", incomingPrefix, r.Index))
	return r, copyState(store.stateDir, r.Dir)
}

// OpenReadReplicaRecovery is [OpenRecovery] for the data directory of a read replica, which has never voted and has its
// state in memberState. It makes a Raft store. The data directory remains a read replica's until that gets its name, as
// the last step of [Recovery.Install].
func OpenReadReplicaRecovery(
	home, memberState string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	return openMemberRecovery(&disk{}, home, memberState, id, copyState, logger)
}

func openMemberRecovery(
	files *disk, home, memberState string, id raft.ServerID, copyState func(from, to string) error, logger *slog.Logger,
) (r *Recovery, err error) {
	if there, err := exists(memberState); err != nil || !there {
		return nil, errors.Join(err, fmt.Errorf("%w: %s has no ledger either: use a node that has it",
			errNoStore, home))
	}

	r = &Recovery{
		id:    id,
		made:  filepath.Join(home, newRaftName),
		Term:  bootstrapIndexTerm,
		Index: bootstrapIndexTerm,
		snapshots: &snapshots{
			dir:      filepath.Join(home, snapshotsName),
			stateDir: filepath.Join(home, stateName),
			disk:     files,
			logger:   logger,
		},
	}

	for _, leftover := range []string{r.made, r.snapshots.dir, r.snapshots.stateDir} {
		if err := files.remove(leftover); err != nil {
			return nil, err
		}
	}

	if err := openSnapshots(r.snapshots); err != nil {
		return nil, err
	}
	if r.log, err = openLog(files, r.made, logger); err != nil {
		return nil, err
	}

	err = r.log.SetUint64([]byte(currentTermKey), r.Term)
	if err == nil {
		r.Dir = r.snapshots.path(incomingPrefix + "recovery")
		err = copyState(memberState, r.Dir)
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// isOnlyVoter reports whether Raft's latest configuration has no other voter.
func (r *Recovery) isOnlyVoter() (bool, error) {
	var c raft.Configuration
	from := uint64(0)
	if p := r.snapshots.newest(); p != nil {
		c = p.Configuration
		from = p.Index + 1
	}

	err := r.entries(from, func(entry *raft.Log) (err error) {
		if entry.Type == raft.LogConfiguration {
			c, err = decodeConfiguration(entry.Data)
		}
		return err
	})

	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter && s.ID != r.id {
			return false, err
		}
	}

	return true, err
}

func (r *Recovery) entries(from uint64, fn func(*raft.Log) error) error {
	for i := max(from, r.stored.first, 1); i <= r.stored.last; i++ {
		var entry raft.Log
		if err := r.log.GetLog(i, &entry); err != nil {
			return fmt.Errorf("read entry %d of the Raft log: %w", i, err)
		}
		if err := fn(&entry); err != nil {
			return err
		}
	}
	return nil
}

// Replay applies the Raft entries that the new state does not have. They include everything that was acknowledged,
// and perhaps entries that were never committed.
func (r *Recovery) Replay(state StateMachine) error {
	// The state ignores a command whose index it has applied, and its log may be shorter.
	applied, _ := state.AppliedIndex()
	r.Index = max(r.Index, applied+1)

	if r.stored.last > applied && r.stored.first > applied+1 {
		return fmt.Errorf("%w: the state is at index %d, and the log begins at %d",
			errBehindSnapshot, applied, r.stored.first)
	}

	err := r.entries(applied+1, func(entry *raft.Log) error {
		if entry.Type != raft.LogCommand {
			return nil
		}
		_, err := state.Apply([]fsm.Command{{Index: entry.Index, Term: entry.Term, Data: entry.Data}})
		return err
	})
	if err != nil {
		return err
	}

	// The new snapshot will release all staged attachments.
	log, err := attachmentstore.OpenLog(r.log, r.textsDir(), r.snapshots.index())
	if err != nil {
		return err
	}
	return errors.Join(log.RestoreTo(r.Dir, state, r.stored.last), log.Close())
}

func (r *Recovery) textsDir() string { return filepath.Join(filepath.Dir(r.snapshots.dir), textsName) }

// CopyAttachments copies the attachments of a backup into the data directory, without those that were erased. erasures
// has every erasure of the ledger. It takes only attachments of the first kept entries, because later indexes will
// belong to other entries.
func (r *Recovery) CopyAttachments(backup string, kept int64, erasures []entry.Erasure) error {
	texts, err := attachmentstore.Open(r.textsDir())
	if err != nil {
		return err
	}
	texts.Forbid(erasures)
	return errors.Join(texts.CopyBefore(backup, kept), texts.Close())
}

// Install replaces the data directory's state with the new one, whose store must be closed. applied is the index of its
// last command. As soon as the file snapshots/swap exists, the region is recovered; after a crash, the node's next
// start completes the rest.
func (r *Recovery) Install(applied uint64) error {
	size, err := sizeOf(r.Dir)
	if err != nil {
		return err
	}

	p := &pointer{
		Index: applied, Term: r.Term, ConfigurationIndex: applied, Applied: applied, StateBytes: size,
		Configuration: raft.Configuration{
			Servers: []raft.Server{{Suffrage: raft.Voter, ID: r.id, Address: raft.ServerAddress(r.id)}},
		},
	}

	snaps := r.snapshots
	if err := errors.Join(snaps.disk.sync(r.Dir), snaps.disk.writePointer(r.Dir+"."+pointerName, p)); err != nil {
		return err
	}

	id := filepath.Base(r.Dir)[len(incomingPrefix):]
	// Close must not remove the new state from now on. The next start does, unless the swap file names it.
	r.Dir = ""
	if err := snaps.disk.write(snaps.path(swapName), []byte(id)); err != nil {
		return err
	}

	// After a failed swap, the directories that clean removes may be the only copies of the state.
	if err := snaps.finishSwap(id); err != nil {
		return err
	}
	if err := snaps.clean(); err != nil {
		return err
	}
	if r.made == "" {
		return nil
	}

	// A read replica becomes a voter when its new Raft store gets its name.
	log := r.log
	r.log = nil
	if err := log.Close(); err != nil {
		return err
	}
	return snaps.disk.rename(r.made, filepath.Join(filepath.Dir(r.made), raftName))
}

// Close closes the log. It removes the new state unless it was installed.
func (r *Recovery) Close() error {
	var err error
	if r.Dir != "" {
		err = r.snapshots.removeCopy(r.Dir)
	}
	if r.log == nil {
		return err
	}

	err = errors.Join(err, closeNamed("the Raft log", r.log))
	if r.made != "" {
		err = errors.Join(err, os.RemoveAll(r.made), os.RemoveAll(r.snapshots.dir))
	}
	return err
}
