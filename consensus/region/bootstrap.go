package region

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A voter without its Raft store has forgotten its votes and its log. Under its old ID, it could help to elect a leader
// that lacks acknowledged proofs (docs/design/reasons.md#a-wiped-voter-must-be-replaced). Marker files distinguish that
// case from a first start:
//   - "bootstrap" is created with the data directory. When all bootstrap voters are running, and none has commands in
//     its log, each writes the first entry of its log and deletes the file. Only after that may it vote.
//   - "added" is created by StartAsAdded, for a node with a new ID that joins a running region. It is deleted as soon
//     as the log or the state has content, which is before the node can vote.
//   - "senders" lists the voters that may replicate to an added node, until a configuration lists that node.
//
// A data directory with neither a Raft store nor one of the first two files does not start. The first command is
// proposed only after every bootstrap voter has deleted its file, so a data directory with an old bootstrap file, such
// as a restored one, does not start either.

// Names of the marker files in a data directory.
const (
	BootstrapName = "bootstrap"
	addedName     = "added"
	sendersName   = "senders"
)

// Phase is a voter's progress in bootstrapping the region.
type Phase uint8

// The phases, in their order.
const (
	PhaseUnknown     Phase = iota // no store, or not checked yet
	PhaseBootstrap                // the bootstrap file exists; the voter has never voted
	PhaseStarted                  // Raft runs; the log has no commands
	PhaseHasCommands              // the log or the state has commands
)

// addedMarker is the content of the marker files "added" and "senders".
type addedMarker struct {
	Senders []raft.ServerID `json:"senders"`
}

// logState summarizes a Raft store: its current term, and the first and last index of its log.
type logState struct {
	term, first, last uint64
	hasVoted          bool
	hasCommands       bool // there is a command or a snapshot
}

// readLogState summarizes a Raft store, so that a starting voter can tell whether it is new, intact or has lost data.
// snapshot is the data directory's latest snapshot, or nil. It returns an error if the store does not continue that
// snapshot.
func readLogState(log interface {
	raft.LogStore
	raft.StableStore
}, snapshot *snapshotPointer,
) (logState, error) {
	var state logState
	var err error
	state.term, err = log.GetUint64([]byte(currentTermKey))
	if err != nil && !isKeyNotFound(err) {
		return state, err
	}

	switch vote, err := log.GetUint64([]byte(voteTermKey)); {
	case err == nil:
		state.hasVoted = vote > 0
	case !isKeyNotFound(err):
		return state, err
	}

	if state.first, err = log.FirstIndex(); err != nil {
		return state, err
	}
	if state.last, err = log.LastIndex(); err != nil {
		return state, err
	}

	if err := state.checkFollowsSnapshot(snapshot); err != nil {
		return state, err
	}

	// A snapshot or a long log implies commands. Only a short log has to be searched for one.
	state.hasCommands = snapshot != nil || state.last > bootstrapScanMax
	for i := state.first; i <= state.last && state.last > 0 && !state.hasCommands; i++ {
		var entry raft.Log
		if err := log.GetLog(i, &entry); err != nil {
			return state, fmt.Errorf("read entry %d of the Raft log: %w", i, err)
		}
		state.hasCommands = entry.Type == raft.LogCommand
	}

	return state, nil
}

// checkFollowsSnapshot returns an error if the Raft store is older than the snapshot, or if entries are missing between
// the snapshot and the log. snapshot may be nil.
func (s logState) checkFollowsSnapshot(snapshot *snapshotPointer) error {
	var covered LogPosition
	if snapshot != nil {
		covered = LogPosition{Term: snapshot.Term, Index: snapshot.Index}
	}

	switch {
	case s.term < covered.Term:
		return fmt.Errorf("%w: found a snapshot from term %d, but the Raft store is at term %d",
			errNoStore, covered.Term, s.term)
	case s.first > covered.Index+1:
		return fmt.Errorf("%w: the Raft log begins at entry %d, but the snapshot ends at entry %d",
			errDamaged, s.first, covered.Index)
	default:
		return nil
	}
}

// prepareDataDir decides from the Raft store and the marker files how this node starts: by bootstrapping the region
// (the file "bootstrap" exists), from its existing log, or as a node that is added to a running region (the file
// "added" exists). With none of those, the voter has lost its store, and the error is errNoStore.
func (r *Region) prepareDataDir(ctx context.Context) error {
	stored, err := readLogState(r.logs.watchedStore, r.snapshots.latest())
	if err != nil {
		return err
	}
	if stored.hasCommands {
		r.setPhase(PhaseHasCommands)
	}

	hasBootstrapFile, err := exists(r.path(BootstrapName))
	if err != nil {
		return err
	}

	snapshot := r.snapshots.latest()
	hasStore := stored.term > 0 && (stored.last > 0 || snapshot != nil)
	pastFirstEntry := stored.term > bootstrapIndexTerm || stored.last > bootstrapIndexTerm
	storeInUse := stored.hasVoted || pastFirstEntry || snapshot != nil
	switch {
	case hasBootstrapFile && storeInUse:
		// Raft has already run with this store, so the bootstrap is over and the file is a leftover.
		r.cfg.Logger.Warn("removing a stale bootstrap file because the Raft store is already in use")
		return r.disk.remove(r.path(BootstrapName))
	case hasBootstrapFile:
		return r.joinBootstrap(ctx, stored)
	case hasStore:
		// An added node may have stopped while it was catching up, so reload the voters that may replicate to it. If it
		// cannot read that file, it still starts, and waits for a leader that it knows as a voter.
		if err := r.loadSenders(sendersName); err != nil && !errors.Is(err, os.ErrNotExist) {
			r.cfg.Logger.Warn("cannot read which voters may send the log to this node",
				"file", r.path(sendersName), "error", err)
		}

		// With a store, the node must never again start as if it were new.
		return r.disk.remove(r.path(addedName))
	default:
		return r.prepareAddedNode()
	}
}

// prepareAddedNode prepares a node that joins a running region and has no Raft store yet: it reads from the marker file
// "added" which voters may replicate to it. Without that file, the node may be a voter that has lost its store, so the
// error matches errNoStore.
func (r *Region) prepareAddedNode() error {
	err := r.loadSenders(addedName)
	if errors.Is(err, os.ErrNotExist) {
		return r.noStoreError("it contains neither a Raft store nor the file " + BootstrapName)
	}
	if err != nil {
		return fmt.Errorf("the file %s is damaged: remove it and add the node again (%w)",
			r.path(addedName), errors.Join(err, errNoStore))
	}
	return nil
}

// loadSenders reads from a marker file which voters may replicate to this newly added node, as long as no Raft
// configuration lists it.
func (r *Region) loadSenders(name string) error {
	b, err := os.ReadFile(r.path(name))
	if err != nil {
		return err
	}
	marker, err := parseAddedMarker(b)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.allowedSenders = marker.Senders
	return err
}

// parseAddedMarker decodes the marker file "added" or "senders". It lists the voters that may replicate to a newly
// added node, and must not be empty.
func parseAddedMarker(data []byte) (marker addedMarker, err error) {
	if err := json.Unmarshal(data, &marker); err != nil {
		return addedMarker{}, fmt.Errorf("decode file: %w", err)
	}
	if len(marker.Senders) == 0 {
		return addedMarker{}, errors.New("no voters are listed")
	}
	return marker, nil
}

// noStoreError returns the error for a voter that appears to have lost its Raft store. It matches errNoStore.
func (r *Region) noStoreError(reason string) error {
	return fmt.Errorf("%w: %s: %s. A voter that lost its Raft store must not vote with its old ID",
		errNoStore, r.cfg.DataDir, reason)
}

// StartAsAdded starts a node that joins a running region with an ID that has never voted. Its data directory must not
// have a Raft store. senders are the current voters, which may replicate to the node until a configuration lists it.
func (r *Region) StartAsAdded(ctx context.Context, senders []raft.ServerID) error {
	if len(senders) == 0 {
		return errors.New("start as added: the region's voters are required")
	}

	hasBootstrapFile, err := exists(r.path(BootstrapName))
	if err != nil {
		return err
	}
	if hasBootstrapFile {
		return fmt.Errorf("start as added: %s contains the file %s, so it belongs to an initial voter",
			r.cfg.DataDir, BootstrapName)
	}

	b, err := json.Marshal(addedMarker{senders})
	if err != nil {
		return fmt.Errorf("start as added: %w", err)
	}
	if err := os.MkdirAll(r.cfg.DataDir, dirMode); err != nil {
		return fmt.Errorf("start as added: %w", err)
	}

	// The two files have the same content, but different lifetimes. "added" permits a start without a Raft store, and
	// is removed at the first write. "senders" stays until a Raft configuration lists this node.
	for _, name := range []string{sendersName, addedName} {
		if err := r.disk.writeFile(r.path(name), b); err != nil {
			return fmt.Errorf("start as added: %w", err)
		}
	}

	return r.Start(ctx)
}

// onStored is called after entries or a received snapshot were stored. hasCommands says whether they include a command.
func (r *Region) onStored(hasCommands bool) {
	if hasCommands {
		r.setPhase(PhaseHasCommands)
	}

	// The marker file "added" lets a new node start without a Raft store. The node may vote from now on, so it must not
	// start that way again if it loses its store.
	r.removeAddedOnce.Do(func() {
		if err := r.disk.remove(r.path(addedName)); err != nil {
			r.fail(fmt.Errorf("remove the file %s: %w", addedName, err))
		}
	})
}

// joinBootstrap runs a voter's very first start. It waits for the region's other bootstrap voters, and writes the first
// entry of the log. It then deletes the marker file "bootstrap", which permits a start without a Raft store.
func (r *Region) joinBootstrap(ctx context.Context, stored logState) error {
	// A state with applied commands shows that this voter has run before, and has lost its Raft store.
	if index := r.replica.appliedIndex.Load(); index > 0 {
		return r.noStoreError(fmt.Sprintf("its state is at index %d, so the file %s does not belong here",
			index, BootstrapName))
	}

	r.setPhase(PhaseBootstrap)
	if err := r.awaitBootstrapVoters(ctx, PhaseBootstrap); err != nil {
		return err
	}

	// The entry already exists if an earlier attempt crashed before it deleted the file.
	if stored.last == 0 {
		if err := r.writeBootstrapEntry(); err != nil {
			return err
		}
	}

	// The log must be durable before the bootstrap file is deleted. With neither, the voter could not start again.
	if err := r.disk.syncDir(r.path(raftName)); err != nil {
		return err
	}
	if err := r.disk.syncDir(r.cfg.DataDir); err != nil {
		return err
	}
	if err := r.disk.remove(r.path(BootstrapName)); err != nil {
		return err
	}

	r.setPhase(PhaseStarted)

	// The voter with the lowest ID starts the first election early, which avoids a split vote.
	r.isEarlyCandidate.Store(len(r.cfg.InitialVoters) > 1 && r.id == slices.Min(r.cfg.InitialVoters))
	return nil
}

// writeBootstrapEntry writes the first term, and the configuration of the bootstrap voters as the log's first entry. It
// may be repeated after a crash.
func (r *Region) writeBootstrapEntry() error {
	if err := r.disk.crashPoint("write the first term"); err != nil {
		return err
	}
	if err := r.logs.watchedStore.SetUint64([]byte(currentTermKey), bootstrapIndexTerm); err != nil {
		return fmt.Errorf("bootstrap the Raft log: %w", err)
	}
	if err := r.disk.crashPoint("write the first entry"); err != nil {
		return err
	}

	entry := &raft.Log{
		Index: bootstrapIndexTerm, Term: bootstrapIndexTerm, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(r.bootstrapConfiguration()),
	}
	if err := r.logs.watchedStore.StoreLog(entry); err != nil {
		return fmt.Errorf("bootstrap the Raft log: %w", err)
	}
	return nil
}

// bootstrapConfiguration returns the region's first Raft configuration, which lists the bootstrap voters.
func (r *Region) bootstrapConfiguration() raft.Configuration {
	var c raft.Configuration
	for _, id := range r.cfg.InitialVoters {
		c.Servers = append(c.Servers, raft.Server{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)})
	}
	return c
}

// awaitBootstrapVoters polls the region's other bootstrap voters until each has reached minPhase of the bootstrap, or
// ctx ends. If this voter has yet to bootstrap (minPhase is PhaseBootstrap) and one of them already has commands, it
// returns a [*ClaimError].
func (r *Region) awaitBootstrapVoters(ctx context.Context, minPhase Phase) error {
	waiting := slices.DeleteFunc(slices.Clone(r.cfg.InitialVoters), func(id raft.ServerID) bool { return id == r.id })
	ticker := time.NewTicker(r.cfg.PhaseInterval)
	defer ticker.Stop()

	for {
		for _, id := range slices.Clone(waiting) {
			peer, err := r.queryPeer(ctx, id, r.cfg.RPCTimeout)
			switch {
			case err != nil:
				r.cfg.Logger.Debug("an initial voter is not responding yet", "peer", string(id), "error", err)
			case peer.Phase == PhaseHasCommands && minPhase == PhaseBootstrap:
				// No command is proposed until every bootstrap voter has bootstrapped, so this one has done so before.
				// Its data directory was restored or recreated, and has forgotten its votes
				// (docs/design/reasons.md#a-wiped-voter-must-be-replaced).
				return &ClaimError{By: id, Err: fmt.Errorf(
					"%w: voter %s has proofs in its log, but this data directory has none. If its disk was lost, "+
						"replace the voter with `bizra invite voter --replace NAME`",
					errAlreadyBootstrapped, id)}
			case peer.Phase >= minPhase:
				waiting = slices.DeleteFunc(waiting, func(other raft.ServerID) bool { return other == id })
			}
		}

		if len(waiting) == 0 {
			return nil
		}

		select {
		case <-ticker.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for %d initial voters (all must be running at the same time): %w",
				len(waiting), context.Cause(ctx))
		case <-r.closing:
			return ErrClosed
		}
	}
}

// queryPeer requests another voter's status, with a timeout.
func (r *Region) queryPeer(ctx context.Context, id raft.ServerID, timeout time.Duration) (Peer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return r.cfg.QueryPeer(ctx, id)
}

// path returns the path of a file in the data directory.
func (r *Region) path(name string) string { return filepath.Join(r.cfg.DataDir, name) }
