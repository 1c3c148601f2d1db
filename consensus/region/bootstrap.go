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

// A voter without its Raft store has forgotten its votes and its log. Under its old ID, it could help to elect a
// leader that lacks acknowledged proofs (docs/design/decisions/0007). Marker files distinguish that case from a first
// start:
//   - bootstrap is created with the data directory. When all initial voters are running, and none has commands in its
//     log, each writes the first entry of its log and deletes the file. Only after that may it vote.
//   - added is created by StartAsAdded, for a node with a new ID that joins a running region. It is deleted as soon
//     as the log or the state has content, which is before the node can vote.
//   - senders says who may send the log to an added node, until a configuration lists it.
//
// A data directory with neither a store nor one of the first two does not start. The first command is proposed only
// after every initial voter has deleted its file, so a data directory with an old bootstrap file, such as a restored
// one, does not start.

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
	PhaseUnknown   Phase = iota // no store, or not checked yet
	PhaseBootstrap              // the bootstrap file exists; the voter has never voted
	PhaseStarted                // Raft runs; the log has no commands
	PhasePast                   // the log or the state has commands
)

type addedMarker struct {
	Senders []raft.ServerID `json:"senders"`
}

type logState struct {
	term, first, last uint64
	hasVoted          bool
	hasCommands       bool // there is a command or a snapshot
}

// readLogState summarizes a Raft store. newest is the data directory's snapshot, or nil. It returns an error if the
// store does not continue that snapshot.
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

// prepareDataDir decides from the Raft store and the marker files how this node starts: by bootstrapping, with its log,
// or as an added node. It returns errNoStore if the voter has lost its store.
func (r *Region) prepareDataDir(ctx context.Context) error {
	stored, err := readLogState(r.logs.watchedStore, r.snapshots.latest())
	if err != nil {
		return err
	}
	if stored.hasCommands {
		r.setPhase(PhasePast)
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
		// The store has voted, so it belongs to this voter, and the file is a leftover.
		r.cfg.Logger.Warn("removing a stale bootstrap file because the Raft store is already in use")
		return r.disk.remove(r.path(BootstrapName))
	case hasBootstrapFile:
		return r.joinBootstrap(ctx, stored)
	case hasStore:
		// Without this file, a node that stopped while it was catching up waits for a voter that it knows.
		if err := r.loadSenders(sendersName); err != nil && !errors.Is(err, os.ErrNotExist) {
			r.cfg.Logger.Warn("cannot read which voters may send the log to this node",
				"file", r.path(sendersName), "error", err)
		}
		return r.disk.remove(r.path(addedName))
	default:
		return r.prepareAddedNode()
	}
}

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

func (r *Region) loadSenders(name string) error {
	b, err := os.ReadFile(r.path(name))
	if err != nil {
		return err
	}
	marker, err := parseAddedMarker(b)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.senders = marker.Senders
	return err
}

func parseAddedMarker(data []byte) (marker addedMarker, err error) {
	if err := json.Unmarshal(data, &marker); err != nil {
		return addedMarker{}, fmt.Errorf("decode file: %w", err)
	}
	if len(marker.Senders) == 0 {
		return addedMarker{}, errors.New("no voters are listed")
	}
	return marker, nil
}

func (r *Region) noStoreError(reason string) error {
	return fmt.Errorf("%w: %s: %s. A voter that lost its Raft store must not vote with its old ID",
		errNoStore, r.cfg.DataDir, reason)
}

// StartAsAdded starts a node that joins a running region with an ID that has never voted. Its data directory must not
// have a Raft store. senders are the current voters. Only they may send entries until the node knows the configuration.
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

	for _, name := range []string{sendersName, addedName} {
		if err := r.disk.writeFile(r.path(name), b); err != nil {
			return fmt.Errorf("start as added: %w", err)
		}
	}

	return r.Start(ctx)
}

// onStored is called when the log or the state has content, commands among it.
func (r *Region) onStored(hasCommands bool) {
	if hasCommands {
		r.setPhase(PhasePast)
	}
	r.removeAddedOnce.Do(func() {
		if err := r.disk.remove(r.path(addedName)); err != nil {
			r.fail(fmt.Errorf("remove the file %s: %w", addedName, err))
		}
	})
}

// joinBootstrap waits for the other initial voters, writes the first entry of the log and deletes the bootstrap file.
func (r *Region) joinBootstrap(ctx context.Context, stored logState) error {
	if index := r.replica.appliedIndex.Load(); index > 0 {
		return r.noStoreError(fmt.Sprintf("its state is at index %d, so the file %s does not belong here",
			index, BootstrapName))
	}

	r.setPhase(PhaseBootstrap)
	if err := r.awaitBootstrapVoters(ctx, PhaseBootstrap); err != nil {
		return err
	}
	if stored.last == 0 {
		if err := r.writeBootstrapEntry(); err != nil {
			return err
		}
	}

	// The log must be durable before the bootstrap file is deleted.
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
	r.isEarlyCandidate.Store(len(r.cfg.InitialVoters) > 1 && r.id == slices.Min(r.cfg.InitialVoters))
	return nil
}

// writeBootstrapEntry writes the configuration of the initial voters as the log's first entry. It may be repeated after
// a crash.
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

func (r *Region) bootstrapConfiguration() raft.Configuration {
	var c raft.Configuration
	for _, id := range r.cfg.InitialVoters {
		c.Servers = append(c.Servers, raft.Server{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)})
	}
	return c
}

// awaitBootstrapVoters waits until every other initial voter has reached a phase. During the bootstrap, it returns an
// error if one of them already has commands.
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
			case peer.Phase == PhasePast && minPhase == PhaseBootstrap:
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

func (r *Region) queryPeer(ctx context.Context, id raft.ServerID, timeout time.Duration) (Peer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return r.cfg.AskPeer(ctx, id)
}

func (r *Region) path(name string) string { return filepath.Join(r.cfg.DataDir, name) }
