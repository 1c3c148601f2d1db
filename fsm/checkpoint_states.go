package fsm

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/prefixtree"
	"github.com/bizra/bizra/protocol/entry"
)

// sealedViewsMax is the number of sealed states that are kept: the latest certified one, and the latest others.
const sealedViewsMax = UncertifiedCheckpointsMax + 1

// sealedStates keeps views of the state at recent checkpoints, so that a session can be proved at a checkpoint after
// the state has moved on. A certificate may still arrive for a checkpoint that has been replaced, so several are kept.
type sealedStates struct {
	mu             sync.Mutex     // protects views and certified
	views          []*sealedView  // by checkpoint, oldest first; at most sealedViewsMax
	certifiedCount int64          // the checkpoints below this number are certified or covered by a later certificate
	readers        sync.WaitGroup // close waits for them
}

// sealedView is a reference-counted view of the state at a checkpoint. It is closed when the last reference is
// released.
type sealedView struct {
	unsigned *entry.UnsignedCheckpoint
	view     *View
	refs     int                          // 1 for sealedStates, plus 1 per reader; guarded by sealedStates.mu
	activity func() (*activityMap, error) // loads the activity map and its tree, once
}

// add takes ownership of v, the view of the state at a checkpoint, and evicts views that are no longer needed. The
// views serve Merkle proofs of sessions, for which the activity map, the bitmap of each session's latest entry, is
// loaded on first use.
func (s *sealedStates) add(v *View, unsigned *entry.UnsignedCheckpoint) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.views = append(s.views, &sealedView{
		unsigned: unsigned,
		view:     v,
		refs:     1,
		activity: sync.OnceValues(func() (*activityMap, error) {
			a, err := loadActivityMap(v.snap, v.Horizon())
			if err == nil {
				// Compute the tree now, so that concurrent readers only read it.
				a.root()
			}
			return a, err
		}),
	})

	return s.evictObsolete()
}

// setCertified records that a quorum of regions has certified the first count checkpoints, and releases the views of
// the state that are older than the last of them.
func (s *sealedStates) setCertified(count int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.certifiedCount = count
	return s.evictObsolete()
}

// evictObsolete releases the views of the state from before the latest checkpoint that a quorum of regions has
// certified. If there are still too many, it releases the oldest uncertified ones. The caller must hold mu.
func (s *sealedStates) evictObsolete() (err error) {
	s.views = slices.DeleteFunc(s.views, func(v *sealedView) bool {
		obsolete := v.unsigned.Number < s.certifiedCount-1
		if obsolete {
			err = errors.Join(err, s.release(v))
		}
		return obsolete
	})

	for len(s.views) > sealedViewsMax {
		// Keep the view at the latest certified checkpoint, which comes first if there is one.
		oldest := 0
		if s.views[0].unsigned.Number < s.certifiedCount {
			oldest = 1
		}
		err = errors.Join(err, s.release(s.views[oldest]))
		s.views = slices.Delete(s.views, oldest, oldest+1)
	}

	return err
}

// release drops one reference to a view, and closes it after the last. The caller must hold mu.
func (s *sealedStates) release(v *sealedView) error {
	v.refs--
	if v.refs > 0 {
		return nil
	}
	return v.view.Close()
}

// acquire returns a reference to the retained view of the state at the latest checkpoint that matches, or
// [ErrNoCheckpoint]. It calls match with mu held. The caller must call done to release the view.
func (s *sealedStates) acquire(
	match func(*entry.UnsignedCheckpoint) bool,
) (v *sealedView, done func() error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, v := range slices.Backward(s.views) {
		if match(v.unsigned) {
			v.refs++
			s.readers.Add(1)
			return v, func() error {
				defer s.readers.Done()
				s.mu.Lock()
				defer s.mu.Unlock()
				return s.release(v)
			}, nil
		}
	}

	return nil, nil, ErrNoCheckpoint
}

// close releases every view and waits for the readers.
func (s *sealedStates) close() error {
	s.mu.Lock()
	var err error
	for _, v := range s.views {
		err = errors.Join(err, s.release(v))
	}
	s.views = nil
	s.mu.Unlock()
	s.readers.Wait()
	return err
}

// retainSealedState keeps a view of the current state, so that the state of a session at a checkpoint can be proved
// after later commits. The checkpoint must have just been committed.
func (m *Machine) retainSealedState(unsigned *entry.UnsignedCheckpoint) error {
	v, err := m.View()
	if err != nil {
		return err
	}

	// On an idle node this view stays open indefinitely, so let pruning delete old records under it and free disk
	// space. It needs only the records of unexpired sessions.
	v.snap.AllowCuts()
	return m.sealedStates.add(v, unsigned)
}

// publishCertified runs after a commit. If that commit recorded a new certificate, it releases the retained views of
// the state at older checkpoints.
func (m *Machine) publishCertified() error {
	if m.newlyCertified == 0 {
		return nil
	}
	count := m.newlyCertified
	m.newlyCertified = 0
	return m.sealedStates.setCertified(count)
}

// restoreSealedState initializes m.sealedStates, the views of the state at recent checkpoints, at startup. Views do not
// survive a restart, so it can retain the state at the latest checkpoint only if no entries were appended since.
func (m *Machine) restoreSealedState() error {
	certified, err := m.attestationView(m.st).CertifiedCheckpointCount()
	if err != nil {
		return err
	}

	m.sealedStates.certifiedCount = certified
	last, err := loadCheckpoint(m.st, m.meta.CheckpointCount-1)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if last.Size != m.log.Size() {
		return nil
	}
	return m.retainSealedState(last)
}

// ErrNoCheckpoint is returned if this replica does not have the state at the latest checkpoint, or at the latest
// certified one. A replica that has just started can lack it until the next checkpoint.
var ErrNoCheckpoint = errors.New("this node cannot prove a session yet because no checkpoint has been created " +
	"or certified since it started; try again after the next checkpoint")

// ProveSealed returns a Merkle proof of a session's state at the latest checkpoint. It returns [ErrNotFound] if there
// was no such session, and [ErrNoCheckpoint] if this replica does not have that state. Any goroutine may call it.
func (m *Machine) ProveSealed(sessionID string) (*entry.SessionProof, error) {
	return m.proveSession(sessionID, func(*entry.UnsignedCheckpoint) bool { return true })
}

// ProveCertified is like [Machine.ProveSealed], but proves the session's state at the latest checkpoint that a quorum
// of regions has signed. [View.Certificate] returns the signatures.
func (m *Machine) ProveCertified(sessionID string) (*entry.SessionProof, error) {
	// A certificate covers earlier entries too, but it certifies only the state at its own checkpoint.
	return m.proveSession(sessionID, func(s *entry.UnsignedCheckpoint) bool {
		return s.Number == m.sealedStates.certifiedCount-1
	})
}

// proveSession proves the state of a session at the latest checkpoint that matches. It calls match with
// m.sealedStates.mu held.
//
// The session's latest entry contains the hash of its record. To show that this entry is the latest, the proof has the
// Merkle path of its bit in the activity map, a bitmap that marks the latest entry of each session.
func (m *Machine) proveSession(
	sessionID string, match func(*entry.UnsignedCheckpoint) bool,
) (proof *entry.SessionProof, err error) {
	sealed, done, err := m.sealedStates.acquire(match)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, done()) }()

	proof = &entry.SessionProof{Checkpoint: *sealed.unsigned}
	if _, proof.Index, err = sealed.view.lookupSession(sessionID); err != nil {
		return nil, err
	}
	if proof.Record, err = sealed.view.snap.Get(kv.Numbered(keyRecord, proof.Index)); err != nil {
		return nil, fmt.Errorf("read the record of session %q: %w", sessionID, err)
	}

	activity, err := sealed.activity()
	if err != nil {
		return nil, err
	}
	if !activity.isActive(proof.Index) {
		return nil, fmt.Errorf("%w: the activity map shows that session %q has changed since entry %d",
			ErrDiverged, sessionID, proof.Index)
	}

	proof.Chunk = activity.chunks[activity.chunkOf(proof.Index)].bits
	proof.Path = activity.auditPath(proof.Index)
	proof.Root = activity.root()

	// The checkpoint's state hash combines the root of the activity map with that of all other records.
	if proof.Rest, err = prefixtree.Root(sealed.view.snap); err != nil {
		return nil, fmt.Errorf("prove session %q: %w", sessionID, err)
	}
	return proof, nil
}

// Close closes all views that the machine keeps, after waiting for their readers. It does not close the store. The
// machine must not be used afterward.
func (m *Machine) Close() error {
	m.stopErr = fmt.Errorf("%w: the state machine was closed", ErrStop)
	m.pruning.close()
	return m.sealedStates.close()
}
