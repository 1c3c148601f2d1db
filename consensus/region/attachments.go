package region

import (
	"context"
	"errors"
	"fmt"
	"maps"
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

// attachmentLog adapts an [attachmentstore.Log] to [LogBacking]. Attachments travel in the Raft entry of their proofs,
// but the state machine never sees them (docs/design/reasons.md#attachments-are-beside-the-ledger).
type attachmentLog struct {
	*attachmentstore.Log
	raft.StableStore
	backing LogBacking
}

// WritesFirst forwards the optional interface [writesFirst] to the underlying store.
func (l *attachmentLog) WritesFirst() bool {
	w, ok := l.backing.(writesFirst)
	return ok && w.WritesFirst()
}

func (l *attachmentLog) Close() error { return errors.Join(l.backing.Close(), l.Log.Close()) }

// GetLog implements raft.LogStore. Once a snapshot covers an entry, the log's copy of its attachments is released. If
// they cannot be found elsewhere, GetLog returns a boundary entry: a stub with only the index and the term, which Raft
// can compare, but which is never replicated.
func (l *attachmentLog) GetLog(index uint64, log *raft.Log) error {
	err := l.Log.GetLog(index, log)
	if errors.Is(err, attachmentstore.ErrReleased) {
		*log = raft.Log{Index: log.Index, Term: log.Term, Type: boundaryType}
		return nil
	}
	return err
}

// encodeAttachments encodes the attachments of a command's proofs, the erasable texts that stay outside the ledger, as
// the extensions of its Raft entry. attachments[i] belongs to proofs[i]. It returns nil if there are none.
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

	// Erased content must not return to the voters' disks. So omit the attachments of a retried proof that is already
	// in the ledger, and an approver's reason on a tool call that has been erased since.
	ofNewProofs := slices.Clone(attachments)
	for i := range proofs {
		if repeated[i] || r.isDecisionOnErasedCall(proofs[i]) {
			ofNewProofs[i] = nil
		}
	}
	return attachmentstore.EncodeExtensions(ofNewProofs), nil
}

// isDecisionOnErasedCall reports whether a proof is an approver's decision on a tool call whose attachment was erased.
// A call's ID is the SHA-256 of that attachment.
func (r *Region) isDecisionOnErasedCall(proof *pci.Envelope) bool {
	if name := proof.Payload.Action; name != action.ApprovalGrant && name != action.ApprovalEnd {
		return false
	}

	var call [32]byte
	isValid := pci.DecodeHex(call[:], proof.Payload.Data.At("call").String())

	// The same call may have requested approval again after the erasure. A decision that names no request counts as
	// one on the first.
	request, _ := proof.Payload.Data.At("request").Int64()
	return isValid && r.attachmentLog.Attachments.IsForbidden(request, call)
}

// storeAttachments stores the attachments of an applied Raft entry; see [attachmentstore.Log.Apply].
func (r *Region) storeAttachments(log *raft.Log, receipts []fsm.Receipt) error {
	return r.attachmentLog.Apply(log, receipts)
}

// AttachmentsFrom returns the attachments of the ledger entries from first to last, up to about bytesMax bytes, and the
// entry at which to continue; see [attachmentstore.Store.ReadRange]. It returns ErrClosed before Raft runs.
func (r *Region) AttachmentsFrom(first, last, bytesMax int64) ([]attachmentstore.Record, int64, error) {
	if err := r.awaitAttachments(); err != nil {
		return nil, 0, err
	}
	return r.attachmentLog.Attachments.ReadRange(first, last, bytesMax)
}

// ScanAttachments reads attachments of this voter in bulk. See [attachmentstore.Store.Scan].
func (r *Region) ScanAttachments(keys []attachmentstore.Key, visit attachmentstore.ScanFunc) error {
	if err := r.awaitAttachments(); err != nil {
		return err
	}
	return r.attachmentLog.Attachments.Scan(keys, visit)
}

// CountAttachments previews an erasure: it counts the attachments that the erasure would overwrite on this voter. See
// [attachmentstore.Store.Count].
func (r *Region) CountAttachments(ctx context.Context, erasure entry.Erasure) (attachmentstore.Count, error) {
	if err := r.awaitAttachments(); err != nil {
		return attachmentstore.Count{}, err
	}
	return r.attachmentLog.Attachments.Count(ctx, erasure)
}

// awaitAttachments waits until the attachment store has those of every ledger entry that the caller may have seen.
// They are stored only after their entry is applied. It returns ErrClosed before Raft runs.
func (r *Region) awaitAttachments() error {
	select {
	case <-r.raftStarted:
	default:
		return ErrClosed
	}

	_, err := r.replica.awaitApply()
	return err
}

// AttachmentsArrived returns the lowest ledger entry that has received an attachment since the last call, so that a
// search index notices attachments that arrive late. See [attachmentstore.Store.TakeLowestArrived]. It returns 0 before
// Raft runs.
func (r *Region) AttachmentsArrived() int64 {
	select {
	case <-r.raftStarted:
		return r.attachmentLog.Attachments.TakeLowestArrived()
	default:
		return 0
	}
}

// onStateOpened brings the attachment store, which holds the ledger's erasable texts, in line with a state that was
// just opened. It imports the attachments that came with a received snapshot, except the erased ones, and schedules the
// erasures that may have been interrupted.
func (r *Region) onStateOpened(state StateMachine) error {
	r.loadStateDamage()

	erasures, err := state.Erasures(0)
	if err != nil {
		return fmt.Errorf("read erasure records: %w", err)
	}

	// Forbid the erased attachments first, so that the import skips them.
	r.attachmentLog.Attachments.Forbid(erasures)
	if err := r.attachmentLog.Attachments.MoveFrom(r.path(stateName)); err != nil {
		return err
	}

	// MaxInt64 selects only the erasures that the store has not completed. runMaintenance, which runs them, needs no
	// wakeup here, because the first Raft configuration wakes it.
	r.scheduleErasureFrom(math.MaxInt64)
	return nil
}

// removeStateCopy removes a directory with a copy of the state, or a plain file. It first overwrites the copy's own
// attachments, because no later erasure could reach the bytes of a deleted file.
func (s *snapshotStore) removeStateCopy(path string) (err error) {
	if info, serr := os.Lstat(path); serr == nil && info.IsDir() {
		err = attachmentstore.Discard(filepath.Join(filepath.Dir(s.stateDir), attachmentsName), path)
	}
	return errors.Join(err, s.disk.remove(path))
}

// PruneAttachments deletes the attachments of the ledger entries before first, except those of permanent entries, such
// as agents' stored memories. See [attachmentstore.Log.PruneBefore]. It does nothing before Raft runs.
func (r *Region) PruneAttachments(ctx context.Context, first int64) error {
	select {
	case <-r.raftStarted:
		return r.attachmentLog.PruneBefore(ctx, first, r.permanentEntries)
	default:
		return nil
	}
}

// ExpireAttachments is [attachmentstore.Log.Expire]. It also keeps the attachments of permanent entries.
func (r *Region) ExpireAttachments(ctx context.Context, expiry attachmentstore.Expiry) error {
	if err := r.awaitAttachments(); err != nil {
		return err
	}
	if r.attachmentLog.NeedsBefore(expiry.End) {
		if err := r.CompactLog(ctx); err != nil {
			return err
		}
	}

	permanent, err := r.permanentEntries()
	if err != nil {
		return err
	}
	maps.Copy(expiry.Keep, permanent)
	return r.attachmentLog.Expire(ctx, expiry)
}

// FindAttachments is [attachmentstore.Store.Find].
func (r *Region) FindAttachments(ctx context.Context, matches func(text []byte) bool) ([]int64, error) {
	if err := r.awaitAttachments(); err != nil {
		return nil, err
	}
	return r.attachmentLog.Attachments.Find(ctx, matches)
}

// permanentEntries returns the indexes of the ledger entries that survive pruning; see [fsm.View.PermanentEntries].
func (r *Region) permanentEntries() (map[int64]bool, error) {
	kept := map[int64]bool{}
	err := r.replica.withState(func(state StateMachine) error {
		view, err := state.View()
		if err != nil {
			return err
		}

		err = view.PermanentEntries(func(e *entry.Entry) error {
			kept[e.Index] = true
			return nil
		})
		return errors.Join(err, view.Close())
	})
	return kept, err
}

// AttachmentDir returns the directory with the attachments in a voter's data directory.
func AttachmentDir(dataDir string) string { return filepath.Join(dataDir, attachmentsName) }
