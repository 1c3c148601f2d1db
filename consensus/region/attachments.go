package region

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// attachmentLog is Raft's store with attachments. They travel in the Raft entry of their proofs, but the state machine
// never gets them. See [attachmentstore.Log] and docs/design/decisions/0024.
type attachmentLog struct {
	*attachmentstore.Log
	raft.StableStore
	backing LogBacking
}

func (l *attachmentLog) WritesFirst() bool {
	w, ok := l.backing.(writesFirst)
	return ok && w.WritesFirst()
}

func (l *attachmentLog) Close() error { return errors.Join(l.backing.Close(), l.Log.Close()) }

// GetLog returns only the term of an entry whose attachments are unknown. Raft still compares that term, but such an
// entry is never sent.
func (l *attachmentLog) GetLog(index uint64, log *raft.Log) error {
	err := l.Log.GetLog(index, log)
	if errors.Is(err, attachmentstore.ErrReleased) {
		*log = raft.Log{Index: log.Index, Term: log.Term, Type: boundaryType}
		return nil
	}
	return err
}

// encodeAttachments returns the extensions of a Raft entry. It leaves out the attachments of proofs that are already in
// the ledger, because a retry must not bring erased content back to the voters' disks. It also leaves out the reason of
// a decision that arrives after the erasure of its call.
func (r *Region) encodeAttachments(proofs []*pci.Envelope, attachments [][]attachment.Attachment) ([]byte, error) {
	if !slices.ContainsFunc(attachments, func(ofProof []attachment.Attachment) bool { return len(ofProof) > 0 }) {
		return nil, nil
	}

	var repeated []bool
	err := r.replica.withState(func(state StateMachine) (err error) {
		repeated, err = fsm.Query(state, func(v *fsm.View) ([]bool, error) { return v.HasProofs(proofs) })
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("check for duplicate proofs: %w", err)
	}

	ofNewProofs := slices.Clone(attachments)
	for i := range proofs {
		if repeated[i] || r.isDecisionOnErasedCall(proofs[i]) {
			ofNewProofs[i] = nil
		}
	}
	return attachmentstore.EncodeExtensions(ofNewProofs), nil
}

// isDecisionOnErasedCall reports whether a proof is a decision about a request whose text is erased. A call's ID is the
// SHA-256 of that text.
func (r *Region) isDecisionOnErasedCall(proof *pci.Envelope) bool {
	if name := proof.Payload.Action; name != action.ApprovalGrant && name != action.ApprovalEnd {
		return false
	}

	var call [32]byte
	isValid := pci.DecodeHex(call[:], proof.Payload.Data.At("call").String())
	return isValid && r.attachmentLog.Attachments.IsForbidden(call)
}

func (r *Region) storeAttachments(log *raft.Log, receipts []fsm.Receipt) error {
	return r.attachmentLog.Apply(log, receipts)
}

// AttachmentsFrom returns attachments of many ledger entries, as [attachmentstore.Store.From] does. It returns
// ErrClosed before Raft runs.
func (r *Region) AttachmentsFrom(first, last, bytesMax int64) ([]attachmentstore.Record, int64, error) {
	if err := r.awaitAttachments(); err != nil {
		return nil, 0, err
	}
	return r.attachmentLog.Attachments.From(first, last, bytesMax)
}

// CountAttachments is [attachmentstore.Store.Count].
func (r *Region) CountAttachments(ctx context.Context, erasure entry.Erasure) (attachmentstore.Count, error) {
	if err := r.awaitAttachments(); err != nil {
		return attachmentstore.Count{}, err
	}
	return r.attachmentLog.Attachments.Count(ctx, erasure)
}

// awaitAttachments waits until the store has the attachments of all entries that a reader can have seen.
func (r *Region) awaitAttachments() error {
	select {
	case <-r.raftStarted:
	default:
		return ErrClosed
	}

	_, err := r.replica.awaitApply()
	return err
}

// AttachmentsArrived is [attachmentstore.Store.Arrived].
func (r *Region) AttachmentsArrived() int64 {
	select {
	case <-r.raftStarted:
		return r.attachmentLog.Attachments.Arrived()
	default:
		return 0
	}
}

// onStateOpened takes the attachments that came with a received state, and repeats erasures that may have been
// interrupted.
func (r *Region) onStateOpened(state StateMachine) error {
	erasures, err := state.Erasures(0)
	if err != nil {
		return fmt.Errorf("read erasure records: %w", err)
	}
	r.attachmentLog.Attachments.Forbid(erasures)
	if err := r.attachmentLog.Attachments.MoveFrom(r.path(stateName)); err != nil {
		return err
	}
	r.scheduleErasureFrom(math.MaxInt64) // maintain runs after the first configuration
	return nil
}

// removeCopy removes a copy of the state. It first overwrites the attachments in it.
func (s *snapshotStore) removeCopy(path string) (err error) {
	if info, serr := os.Lstat(path); serr == nil && info.IsDir() {
		err = attachmentstore.Discard(filepath.Join(filepath.Dir(s.stateDir), attachmentsName), path)
	}
	return errors.Join(err, s.disk.remove(path))
}

// PruneAttachments deletes the attachments of the entries before first, except those of kept entries, such as memories.
// See [attachmentstore.Log.PruneBefore]. It does nothing before Raft runs.
func (r *Region) PruneAttachments(ctx context.Context, first int64) error {
	select {
	case <-r.raftStarted:
		return r.attachmentLog.PruneBefore(ctx, first, r.keptEntries)
	default:
		return nil
	}
}

// keptEntries returns the indexes of [fsm.View.KeptEntries].
func (r *Region) keptEntries() (map[int64]bool, error) {
	kept := map[int64]bool{}
	err := r.replica.withState(func(state StateMachine) error {
		view, err := state.View()
		if err != nil {
			return err
		}

		err = view.KeptEntries(func(e *entry.Entry) error {
			kept[e.Index] = true
			return nil
		})
		return errors.Join(err, view.Close())
	})
	return kept, err
}

// AttachmentDir returns the directory with the attachments in a voter's data directory.
func AttachmentDir(dataDir string) string { return filepath.Join(dataDir, attachmentsName) }
