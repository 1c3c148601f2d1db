package fsm

import (
	"errors"
	"math"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/protocol/federation"
)

// A mirror that starts from a snapshot trusts its state because of signatures. Its region may have missed the
// retirement of those keys, and cannot know that at the time. So the state must be verified again after each change of
// keys; see "Imported states" in docs/spec/safety.md. This file has the records for that.

// AnyVersion is the [Verification.Version] of a state that does not depend on signatures, and so never expires.
const AnyVersion = math.MaxInt64

// Verification records that the light client has verified the state of a mirror at a checkpoint. It covers that
// checkpoint and all later ones. It does not cover earlier ones, because a later entry can overwrite a false record.
type Verification struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // of the federation document that was active in this node's region
	Size    int64    // of the checkpoint
}

// Verifications has the latest verifications of a mirror, oldest first.
type Verifications []Verification

// verificationsMax is enough for the active keys and the previous ones.
const verificationsMax = 2

// VersionAt returns the latest version of the federation document under whose keys an imported state was verified, for
// the checkpoint with a ledger size, or 0. A verification covers its own checkpoint and all later ones.
func (list Verifications) VersionAt(size int64) (version int64) {
	for _, verification := range list {
		if verification.Size <= size {
			version = max(version, verification.Version)
		}
	}
	return version
}

// Verifications returns when the state of a mirror was verified against signatures. That matters only if it was
// imported from a snapshot. One that was replayed from entry 0 relies on no signatures, and has [AnyVersion].
func (v *View) Verifications() (list Verifications, err error) {
	_, err = v.snap.Get([]byte{keyImport})
	if errors.Is(err, ErrNotFound) {
		return Verifications{{Version: AnyVersion}}, nil
	}
	if err != nil {
		return nil, err
	}

	_, err = kv.LoadVersioned(v.snap, []byte{keyVerified}, &list)
	return list, err
}

// VerifiedFrom returns the ledger size from which the state of a mirror can be trusted under doc. A state that was
// imported from a snapshot rests on signatures, so it must be verified again after each change of the regions' keys. If
// ok is false, use only self-verifying data from the mirror, such as a consistency proof.
func (v *View) VerifiedFrom(doc *federation.Document) (size int64, ok bool, err error) {
	list, err := v.Verifications()
	if err != nil {
		return 0, false, err
	}

	for _, verification := range list {
		// KeysSince is the version of the federation document that introduced doc's keys.
		if verification.Version >= doc.KeysSince() {
			return verification.Size, true, nil
		}
	}
	return 0, false, nil
}

// RecordVerification records that the caller has verified the state at a checkpoint against the signatures of other
// regions, and syncs the store. It is for a copy of another region's ledger that was imported from a snapshot. Any
// goroutine may call it. Once the machine is closed, it returns [ErrNoState].
func (m *Machine) RecordVerification(verification Verification) error {
	_, err := m.commitBatch(func(v *View, txn *kv.Tx) (more bool, err error) {
		list, err := v.Verifications()
		if err != nil {
			return false, err
		}

		list = append(list, verification)
		list = list[max(0, len(list)-verificationsMax):]
		return false, kv.SaveVersioned(txn, []byte{keyVerified}, &list)
	})
	if err != nil {
		return err
	}

	// Sync, because a lost verification cannot be repeated once the keys have changed again.
	return m.st.Sync()
}
