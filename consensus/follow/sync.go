package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
)

// State sync builds a new store next to the replica's. It fetches a snapshot, and then the hashes and entries that
// belong to it. The importer verifies all of that against the snapshot's certificate, so any peer may send it.
// Everything that has arrived is on disk, and the next attempt resumes from there.

const (
	syncPeersMax = 5
	// syncTurnDuration is how long one peer sends before the next one does, so that a slow peer costs only its share.
	syncTurnDuration = time.Minute
	syncLogInterval  = 10 * time.Second
)

var (
	errOutdated = errors.New("the snapshot is too old to continue from")
	errTurnOver = errors.New("switching to the next peer")
)

// SyncProgress is the progress of state sync. The zero value means that none is under way.
type SyncProgress struct {
	Step        string
	Done, Total int64 // bytes of the snapshot, or entries
}

// Values of [SyncProgress.Step].
const (
	stepSnapshot = "fetching the snapshot"
	stepEntries  = "fetching the entries of the snapshot"
	stepVerify   = "verifying the state"
)

// String returns a phrase for operators.
func (p SyncProgress) String() string {
	return fmt.Sprintf("state sync is %s: %d%% done", p.Step, 100*p.Done/max(p.Total, 1))
}

// syncAttempt is one attempt at state sync. It ends when it succeeds, or when no peer makes progress.
type syncAttempt struct {
	*StateSync
	follower    *Follower
	peers       []peer.ID
	prunedPeers []peer.ID // the peers that no longer have what the snapshot needs
	bounds      syncBounds
	store       store.Store // in dirImporting; may be nil
	importer    *fsm.Import // nil until a snapshot is verified
	loggedAt    time.Time
}

// attemptSync makes one attempt at state sync, which builds a new store from a peer's snapshot. It never returns nil.
// It returns [ErrSynced] if the new store is ready, an error of [syncBounds.check] if it conflicts with this node's
// data, or else why another attempt is needed.
func (f *Follower) attemptSync(ctx context.Context) error {
	attempt := &syncAttempt{StateSync: f.cfg.Sync, follower: f, peers: f.syncPeers()}
	err := f.catchForeignPanic(func() error { return attempt.run(ctx) })
	f.setStatus(func(s *FollowerStatus) { s.Sync = SyncProgress{} })

	switch {
	case isPanic(err):
		// The panic may have left the import inconsistent, so no later attempt may resume it.
		return errors.Join(err, attempt.closeStore(), f.cfg.Sync.Abandon())
	case errors.Is(err, ErrSynced):
		f.cfg.Logger.Info("state sync is complete")
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, errOutdated), errors.Is(err, snapshot.ErrInvalid), errors.Is(err, ErrMirrorUnusable):
		// Start over, and prefer the snapshot of another peer. After an invalid one, prefer entries to any snapshot.
		f.cfg.checkpoints.demotePeer(f.snapshotSender)
		f.snapshotFailed = !errors.Is(err, errOutdated)

		// Flatten the error. If it wrapped ErrMirrorUnusable, the replica's own store would be discarded, although only
		// the import is unusable.
		err = errors.Join(errors.New(err.Error()), f.cfg.Sync.Abandon())
	}

	// Log only when the error changes, because attempts repeat.
	if message := truncateError(err.Error()); message != f.Status().SyncError {
		f.cfg.Logger.Warn("state sync did not finish; keeping the current ledger and retrying", "error", err)
		f.setStatus(func(s *FollowerStatus) { s.SyncError = message })
	}
	return err
}

// syncPeers returns up to syncPeersMax peers to fetch a snapshot from. It prefers those that have just claimed to have
// pruned, because they should have one, and puts peers last that were demoted for a bad snapshot or a missed
// checkpoint.
func (f *Follower) syncPeers() []peer.ID {
	all := f.candidates()
	offering := slices.DeleteFunc(slices.Clone(all), func(p peer.ID) bool {
		return !slices.Contains(f.snapshotPeers, p)
	})
	peers := f.otherPeers(slices.Concat(offering, all))
	return f.cfg.checkpoints.sortPeers(peers[:min(len(peers), syncPeersMax)])
}

// run builds a new store from a snapshot, and checks that it may replace the replica. It returns [ErrSynced] on
// success, and never nil.
func (a *syncAttempt) run(ctx context.Context) (err error) {
	a.isWorkDirRemoved = false

	// The bounds are the prefixes that the new ledger must extend. One is this region's lock.
	if a.bounds, err = a.follower.readSyncBounds(); err != nil {
		return err
	}

	err = a.buildStore(ctx)
	if err := errors.Join(err, a.closeStore()); err != nil {
		return err
	}

	// Read the bounds again, because this region's lock may have moved during the import.
	if a.bounds, err = a.follower.readSyncBounds(); err != nil {
		return err
	}
	err = a.checkReplacement(a.follower.pos.size, a.bounds)

	// The import began under an earlier lock, and lacks the hashes to be compared with this one. Start over.
	if errors.Is(err, errLockUnproven) {
		return errors.Join(err, a.Abandon())
	}
	return err
}

// buildStore completes the store in dirImporting. It resumes an earlier import or starts one from a snapshot, fetches
// the hashes and entries, and verifies the result.
func (a *syncAttempt) buildStore(ctx context.Context) error {
	if err := a.resumeImport(); err != nil {
		return err
	}
	if a.importer == nil {
		if err := a.fetchRoundRobin(ctx, a.fetchSnapshot); err != nil {
			return err
		}
	}

	// The snapshot is in the store now, so the downloaded files are no longer needed.
	if err := os.RemoveAll(a.path(dirParts)); err != nil {
		return err
	}

	// The first batch decides how far back the new store's hashes reach, so it is chosen among all peers.
	err := a.fetchEdge(ctx)
	if err == nil {
		err = a.fetchRoundRobin(ctx, a.fetchBatches)
	}

	// If the peers have pruned what this snapshot needs, the import can never finish, and needs a later snapshot.
	allPruned := len(a.prunedPeers) > 0 && len(a.prunedPeers) == len(a.follower.peers())
	if err != nil && (allPruned || a.follower.isPruningCredible(a.prunedPeers)) {
		return fmt.Errorf("%w: %w", errOutdated, err)
	}
	if err != nil {
		return err
	}

	cpu := a.follower.cfg.cpu
	afterStep := func(_ string, done, total int64) {
		a.reportProgress(stepVerify, done, total)
		cpu.yield()
	}
	if err := cpu.run(func() error { return a.importer.Finish(ctx, afterStep) }); err != nil {
		return markUnusable(err)
	}
	return a.reverifyCertificate(ctx)
}

// resumeImport opens the unfinished import of an earlier attempt and sets a.importer. It does nothing if there is none.
func (a *syncAttempt) resumeImport() error {
	if !a.hasDir(dirImporting) {
		return nil
	}
	if err := a.openStore(); err != nil {
		return err
	}

	importer, err := fsm.ResumeImport(a.store, a.Machine())
	switch {
	case errors.Is(err, fsm.ErrNoImport):
		return nil
	case err != nil:
		return markUnusable(err)
	}

	a.importer = importer
	return nil
}

// openStore opens or creates the store in dirImporting, and sets a.store.
func (a *syncAttempt) openStore() error {
	st, err := a.OpenStore(a.path(dirImporting))
	if err != nil {
		return StoreError(err)
	}
	a.store = st
	return nil
}

// closeStore syncs a.store to disk and closes it, if it is open.
func (a *syncAttempt) closeStore() error {
	st := a.store
	if st == nil {
		return nil
	}

	a.store = nil
	err := st.Sync()
	return errors.Join(err, st.Close())
}

// fetchRoundRobin calls fetch with one peer after another, until a call succeeds, all peers have failed in the same
// round, or most of them have pruned what the snapshot needs. It returns the result of the last call.
func (a *syncAttempt) fetchRoundRobin(ctx context.Context, fetch func(context.Context, peer.ID) error) error {
	for {
		unfinished, err := a.runRound(ctx, fetch)
		mostHavePruned := len(a.prunedPeers) > len(a.peers)/2
		if !unfinished || mostHavePruned {
			return err
		}

		// Peers that have failed get another turn. Otherwise, one that sends endlessly would be the only one left.
		a.peers = a.follower.syncPeers()
	}
}

// runRound calls fetch once for each peer that is not avoided for invalid data. It stops early if a call succeeds, or
// fails for a local reason. unfinished is true if a peer was still sending when its time slice ended, so that another
// round may succeed.
func (a *syncAttempt) runRound(
	ctx context.Context, fetch func(context.Context, peer.ID) error,
) (unfinished bool, err error) {
	err = errNoPeer
	for _, p := range a.peers {
		if a.follower.history.isAvoided(p) {
			continue
		}

		err = fetch(ctx, p)
		switch {
		case errors.Is(err, errTurnOver):
			unfinished = true
		// recordPeerFault returns false for a success, too.
		case ctx.Err() != nil || !a.recordPeerFault(p, err):
			return false, err
		}
	}
	return unfinished, err
}

// recordPeerFault reports whether err is a [*peerFault]. If so, it counts and logs the fault, and starts the backoff of
// p. It also remembers the peers that have pruned what the snapshot needs.
func (a *syncAttempt) recordPeerFault(p peer.ID, err error) bool {
	fault, ok := errors.AsType[*peerFault](err)
	if !ok {
		return false
	}

	if fault.reason == reasonPruned && !slices.Contains(a.prunedPeers, p) {
		a.prunedPeers = append(a.prunedPeers, p)
	}

	f := a.follower
	f.metrics.peersLeft.WithLabelValues(fault.reason).Inc()
	f.logPeerFault(p, fault, f.history.recordFault(p, fault, time.Now()))
	return true
}

// fetchEdge fetches the first batch of hashes or entries for a snapshot import, unless that has one already. The batch
// carries the edge of the Merkle tree before its first leaf, and so determines where the new store's hashes begin.
//
// This region must prove that the new ledger extends its lock. A peer could prevent that by withholding old hashes. So
// fetchEdge queries all peers, and prefers the batch that begins earliest.
func (a *syncAttempt) fetchEdge(ctx context.Context) error {
	want, more := a.importer.Next()
	if !more || !want.Edge {
		return nil
	}
	want.From = a.bounds.firstHash(want.From)

	type offer struct {
		peer  peer.ID
		batch *fsm.Batch
	}
	var offers []offer
	err := errNoPeer
	for _, p := range a.peers {
		err = a.requestFrames(ctx, p, &requestBody{Batches: &want}, frameBatch, func(fr *frame) (bool, error) {
			offers = append(offers, offer{p, fr.toBatch()})
			return true, nil // done after one frame
		})
		a.recordPeerFault(p, err)
	}

	// If no batch reaches back to the lock, fail before the entries are fetched. The snapshot stays, so the next
	// attempt only requests this batch again.
	anyResponded := len(offers) > 0
	offers = slices.DeleteFunc(offers, func(o offer) bool { return !a.bounds.reachesLock(o.batch.From) })
	if anyResponded && len(offers) == 0 {
		return a.bounds.lockUnprovenError()
	}

	// A Byzantine peer may start with hashes that nobody else has, and never send the rest. So after each import that
	// did not get past the hashes, another peer goes first.
	attempts := a.follower.edgeAttempts
	slices.SortStableFunc(offers, func(x, y offer) int {
		return cmp.Or(cmp.Compare(attempts[x.peer], attempts[y.peer]), cmp.Compare(x.batch.From, y.batch.From))
	})
	for _, o := range offers {
		if err = a.importBatch(o.batch); !a.recordPeerFault(o.peer, err) {
			attempts[o.peer]++
			break
		}
	}
	return err
}

// fetchBatches imports the hashes and entries that belong to the snapshot from p, in batches, until the import is
// complete or the peer's time slice is over.
func (a *syncAttempt) fetchBatches(ctx context.Context, p peer.ID) error {
	want, more := a.importer.Next()
	if !more {
		return nil
	}

	return a.requestFrames(ctx, p, &requestBody{Batches: &want}, frameBatch, func(fr *frame) (bool, error) {
		err := a.importBatch(fr.toBatch())
		_, more := a.importer.Next()
		return !more, err
	})
}

// importBatch passes a batch to the importer, which verifies it, and reports the progress. An invalid batch is the
// peer's fault. Any other error concerns the new store.
func (a *syncAttempt) importBatch(batch *fsm.Batch) error {
	err := a.follower.cfg.cpu.run(func() error { return a.importer.Add(batch) })
	if errors.Is(err, fsm.ErrBatch) {
		return &peerFault{reason: reasonEntry, err: err}
	}
	if err != nil {
		return markUnusable(err)
	}

	done, total := a.importer.Progress()

	// Entries have arrived, so the import has got past the hashes. Stop counting it against the peer that sent the
	// first batch; see fetchEdge.
	if done > 0 {
		clear(a.follower.edgeAttempts)
	}
	a.reportProgress(stepEntries, done, total)
	return nil
}

// requestFrames sends request to p, and passes each frame of the response, which must be of the given kind, to handle.
// It returns when handle is done or fails, when the peer fails, or with errTurnOver after syncTurnDuration.
func (a *syncAttempt) requestFrames(
	ctx context.Context, p peer.ID, request *requestBody, kind uint8, handle func(*frame) (done bool, err error),
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	request.Region = a.follower.cfg.Region
	stream, err := a.follower.sendRequest(ctx, p, request)
	if err != nil {
		return classifyStreamError(err)
	}

	reader := &frameReader{stream: stream, watchdog: startWatchdog(stream)}
	defer reader.watchdog.stop()

	for began := time.Now(); time.Since(began) < syncTurnDuration; {
		shared, err := reader.readFrame()
		if err != nil {
			return err
		}

		switch fr := shared.frame; {
		case fr.Code == refusedPruned:
			return &peerFault{reason: reasonPruned, err: &refusalError{fr.Code, fr.Detail}}
		case fr.Kind == frameRefusal:
			return &peerFault{reason: reasonBehind, err: &refusalError{fr.Code, fr.Detail}}
		case fr.Kind != kind:
			return outOfOrder("got a frame of kind %d, expected %d", fr.Kind, kind)
		}

		if done, err := handle(shared.frame); done || err != nil {
			return err
		}
	}
	return errTurnOver
}

// reportProgress shows the progress in the status. It also logs it at each new step, and every syncLogInterval.
func (a *syncAttempt) reportProgress(step string, done, total int64) {
	newStep := a.follower.Status().Sync.Step != step
	a.follower.setStatus(func(s *FollowerStatus) { s.Sync = SyncProgress{step, done, total} })

	if newStep || time.Since(a.loggedAt) >= syncLogInterval {
		a.loggedAt = time.Now()
		a.follower.cfg.Logger.Info("state sync", "step", step, "done", done, "total", total)
	}
}
