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

// sealedViewsMax is the number of sealed states that are kept: the newest certified one, and all later ones.
const sealedViewsMax = UncertifiedSealsMax + 1

// sealedStates keeps views of the state at recent seals, to prove the state of sessions at a seal after the state has
// changed. Any seal without a certificate may be certified next, so all of them are kept.
type sealedStates struct {
	mu        sync.Mutex     // protects the other fields but readers
	views     []*sealedView  // by seal, oldest first; at most sealedViewsMax
	certified int64          // the seals below this number are certified or covered by a later certificate
	readers   sync.WaitGroup // close waits for them
}

// sealedView is a view with a count of its uses. It is closed after the last one.
type sealedView struct {
	seal     *entry.Seal
	view     *View
	refs     int                          // 1 for sealed, and 1 for each reader; guarded by sealed.mu
	activity func() (*activityMap, error) // loads the activity map and its tree, once
}

// add adds the view of a seal.
func (s *sealedStates) add(v *View, seal *entry.Seal) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.views = append(s.views, &sealedView{
		seal: seal,
		view: v,
		refs: 1,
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

// setCertified sets the number of certified seals and drops views that are no longer needed.
func (s *sealedStates) setCertified(next int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.certified = next
	return s.evictObsolete()
}

// evictObsolete removes the views before the newest certified seal. If there are still too many, it removes the oldest
// ones without a certificate. The caller holds the mutex.
func (s *sealedStates) evictObsolete() (err error) {
	s.views = slices.DeleteFunc(s.views, func(v *sealedView) bool {
		obsolete := v.seal.Number < s.certified-1
		if obsolete {
			err = errors.Join(err, s.release(v))
		}
		return obsolete
	})

	for len(s.views) > sealedViewsMax {
		oldest := 0
		if s.views[0].seal.Number < s.certified {
			oldest = 1
		}
		err = errors.Join(err, s.release(s.views[oldest]))
		s.views = slices.Delete(s.views, oldest, oldest+1)
	}

	return err
}

// release ends one use of a view. The caller holds the mutex.
func (s *sealedStates) release(v *sealedView) error {
	v.refs--
	if v.refs > 0 {
		return nil
	}
	return v.view.Close()
}

// acquire returns the newest view whose seal matches, or [ErrNoSeal]. The reader must call done.
func (s *sealedStates) acquire(match func(*entry.Seal) bool) (v *sealedView, done func() error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, v := range slices.Backward(s.views) {
		if match(v.seal) {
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

	return nil, nil, ErrNoSeal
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

// retainSealedState keeps a view of the state at a seal, which was just committed.
func (m *Machine) retainSealedState(seal *entry.Seal) error {
	v, err := m.View()
	if err != nil {
		return err
	}

	// On an idle node this view stays open without end. It reads only the records of sessions that have not expired.
	v.snap.AllowCuts()
	return m.sealedStates.add(v, seal)
}

// publishCertified tells sealed about the certificate that the current call committed, if there is one.
func (m *Machine) publishCertified() error {
	if m.newlyCertified == 0 {
		return nil
	}
	next := m.newlyCertified
	m.newlyCertified = 0
	return m.sealedStates.setCertified(next)
}

// restoreSealedState keeps a view of the newest seal at start, unless entries were appended since.
func (m *Machine) restoreSealedState() error {
	certified, err := m.attestationView(m.st).Certified()
	if err != nil {
		return err
	}

	m.sealedStates.certified = certified
	last, err := loadSeal(m.st, m.meta.Seals-1)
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

// ErrNoSeal is returned if this replica does not have the state at the newest seal, or at the newest certified one. A
// replica that has just started can lack it until the next seal.
var ErrNoSeal = errors.New("this node cannot prove a session yet because no checkpoint has been created or certified " +
	"since it started; try again after the next checkpoint")

// ProveSealed proves the state of a session at the newest seal. It returns [ErrNotFound] if there was no such session,
// and [ErrNoSeal] if this replica does not have that state. Any goroutine may call it.
func (m *Machine) ProveSealed(sessionID string) (*entry.SessionProof, error) {
	return m.proveSession(sessionID, func(*entry.Seal) bool { return true })
}

// ProveCertified is [Machine.ProveSealed] at the newest certified seal, whose certificate [View.Certificate] returns.
func (m *Machine) ProveCertified(sessionID string) (*entry.SessionProof, error) {
	// A certificate covers earlier entries too, but it certifies only the state at its own seal.
	return m.proveSession(sessionID, func(s *entry.Seal) bool { return s.Number == m.sealedStates.certified-1 })
}

// proveSession proves the state of a session at the newest matching seal. It calls match with the mutex of sealed held.
func (m *Machine) proveSession(sessionID string, match func(*entry.Seal) bool) (proof *entry.SessionProof, err error) {
	sealed, done, err := m.sealedStates.acquire(match)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, done()) }()

	proof = &entry.SessionProof{Seal: *sealed.seal}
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
