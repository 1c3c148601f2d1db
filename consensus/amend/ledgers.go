package amend

import (
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Ledgers is what a node can read: the state of its own region, and its mirrors of the other regions' ledgers.
type Ledgers struct {
	Region   string                      // the node's own
	Document func() *federation.Document // the latest that the node knows
	// Read calls read with the state of a region. It fails if the node has no mirror of that region's ledger. Such a
	// region counts as silent.
	Read func(region string, read func(*fsm.View) error) error
}

// query calls read with the state of region, and returns its result.
func query[T any](l Ledgers, region string, read func(*fsm.View) (T, error)) (value T, err error) {
	err = l.Read(region, func(v *fsm.View) (err error) {
		value, err = read(v)
		return err
	})
	return value, err
}

var (
	errUnverified = errors.New("the mirror's imported state is not verified under the active keys")
	errOtherChain = errors.New("the mirror has a different chain of federation documents")
)

// checkVerified returns an error unless the state of mirror can be trusted under the federation document doc. If the
// mirror started from a snapshot, that must be verified under the keys in doc, and its ledger must contain doc itself.
// Retired keys can forge both a snapshot and a chain of documents.
func checkVerified(mirror *fsm.View, doc *federation.Document) error {
	_, verified, err1 := mirror.VerifiedFrom(doc)
	mirrored, err2 := mirror.Documents().ByVersion(doc.Version)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}

	switch {
	case !verified:
		return errUnverified
	case mirrored.Digest() != doc.Digest():
		return errOtherChain
	default:
		return nil
	}
}

// queryVerified calls read with the state of region, and returns its result. It is for a value that is not
// self-verifying. So it fails if this node's copy of another region's state is not verified under the keys in doc, the
// active federation document; see [checkVerified].
func queryVerified[T any](
	l Ledgers, doc *federation.Document, region string, read func(*fsm.View) (T, error),
) (T, error) {
	return query(l, region, func(v *fsm.View) (none T, err error) {
		if region != l.Region {
			if err := checkVerified(v, doc); err != nil {
				return none, err
			}
		}
		return read(v)
	})
}

// Federation reads the votes on the next federation document from this region's ledger, and from this node's mirrors of
// the other regions' ledgers.
func (l Ledgers) Federation() (*Federation, error) {
	votes := &Federation{
		Region:    l.Region,
		Choices:   map[string]*documents.Choice{},
		Versions:  map[string]int64{},
		ProveKept: l.ProveKept,
		LockOn:    l.lockOn,
	}

	votes.Text = func(digest [32]byte) []byte {
		canonical, _ := l.DocumentText(digest) // the next poll tries again
		return canonical
	}

	err := l.Read(l.Region, func(v *fsm.View) (err error) {
		if votes.Document, err = v.Document(); err != nil {
			return err
		}
		return votes.addVotes(l.Region, v)
	})
	if err != nil {
		return nil, err
	}

	for _, name := range votes.Document.RegionNames() {
		if name != l.Region {
			// Without a mirror, the region counts as silent.
			_ = l.Read(name, func(v *fsm.View) error { return votes.addVotes(name, v) })
		}
	}

	return votes, nil
}

// addVotes adds what v, the state of region, says about the next federation document. If that region has the same
// active document, these are its votes. If it has adopted the next one already, it is the decision, the quorum of
// signed commits, once those are verified.
func (f *Federation) addVotes(region string, v *fsm.View) error {
	d, err := v.Document()
	if err != nil {
		return err
	}

	f.Versions[region] = d.Version
	switch {
	case d.Version == f.Document.Version && d.Digest() == f.Document.Digest():
		// This node's copy of another region's state may come from a snapshot that retired keys have forged.
		if region != f.Region {
			if err := checkVerified(v, f.Document); err != nil {
				return err
			}
		}
		f.Choices[region], err = v.Documents().Choice()
	case d.Version > f.Document.Version && f.Decided == nil:
		var decided *federation.Decision
		decided, err = v.Documents().DecisionOf(f.Document.Version + 1)
		if err == nil && f.Document.CheckDecision(decided) == nil {
			f.Decided = decided
		}
	}

	return err
}

// DocumentText returns the canonical form of the federation document with this digest, from this region's state or else
// from this node's copy of another region's. If it finds none, the error is [fsm.ErrNotFound], or the error of reading
// this region's state if that failed.
func (l Ledgers) DocumentText(digest [32]byte) ([]byte, error) {
	read := func(v *fsm.View) ([]byte, error) { return v.Documents().Text(digest) }
	canonical, err := query(l, l.Region, read)
	if err == nil {
		return canonical, nil
	}

	for _, name := range l.Document().RegionNames() {
		if name == l.Region {
			continue
		}
		if canonical, err := query(l, name, read); err == nil {
			return canonical, nil
		}
	}

	return nil, err
}

// lockOn returns this region's lock on the region origin.
func (l Ledgers) lockOn(origin string) (checkpoint.TreeHead, error) {
	lock, err := query(l, l.Region, func(v *fsm.View) (*attestation.Lock, error) {
		return v.Attestation().Lock(origin)
	})
	if err != nil {
		return checkpoint.TreeHead{}, err
	}
	return lock.Head, nil
}

// unprovenError means that this node's mirror has no consistency proof between a lock and the prefix that a readmitted
// origin keeps. Another node's mirror may have one.
type unprovenError struct {
	origin     string
	lock, kept checkpoint.TreeHead
	cause      error
}

func (e *unprovenError) Error() string {
	return fmt.Sprintf("there is no proof yet that the %d entries that region %s retains are consistent with the "+
		"%d that this region is locked on (%v). Unless another region supplies a proof, the federation document "+
		"may rewrite history",
		e.kept.Size, e.origin, e.lock.Size, e.cause)
}

func (e *unprovenError) Unwrap() error { return e.cause }

// ProveKept checks a federation document that readmits the region origin after a recovery, with the prefix keeps of its
// old ledger. It returns the consistency proof between that prefix and this region's lock. Without the proof, the
// region cannot vote for the document. The error tells operators why there is none.
func (l Ledgers) ProveKept(origin string, keeps federation.LedgerPrefix) (tlog.TreeProof, error) {
	taken, err1 := query(l, l.Region, func(v *fsm.View) (bool, error) {
		return v.Attestation().HandoverDoneFor(origin)
	})
	lock, err2 := l.lockOn(origin)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}

	// The lock may be too short until it covers what the other regions cosigned before the last change of the document.
	if !taken {
		return nil, fmt.Errorf("this region has not imported the locks on region %s: "+
			"see the runbook \"A region is pending\"", origin)
	}

	kept := checkpoint.KeptHead(keeps)
	if kept == lock {
		return nil, nil
	}

	proof, err := query(l, origin, func(v *fsm.View) (tlog.TreeProof, error) { return v.ProveConsistent(kept, lock) })

	// An empty lock needs no proof. It is then an error only if this node's copy of the ledger contradicts the kept
	// entries.
	if err == nil || (lock.Size == 0 && !errors.Is(err, fsm.ErrOtherRoot)) {
		return proof, nil
	}
	return nil, &unprovenError{origin: origin, lock: lock, kept: kept, cause: err}
}
