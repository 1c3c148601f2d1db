package region

import (
	"context"
	"io"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
)

// A voter that finds damaged attachments while it runs keeps voting, because its log and its state are intact. It must
// not pass the loss on. Its snapshots therefore name the files that they omit, and only a voter that already has those
// attachments accepts them. So that the others can catch up too, a damaged leader transfers leadership.

// logAttachmentDamage is the store's [attachmentstore.Store.OnDamage].
func (r *Region) logAttachmentDamage(err error) {
	r.cfg.Logger.Error("this voter has lost attachments; run `bizra status` to see what to do", "error", err)
}

// addAttachmentsTo adds the attachments to a copy of the state that is about to be sent as a snapshot.
func (r *Region) addAttachmentsTo(dir string) error {
	err := r.attachmentLog.Attachments.LinkTo(dir)
	r.isSnapshotIncomplete.Store(r.attachmentLog.Attachments.Damage() != nil)
	return err
}

// openCopiedFile opens a file of a snapshot that is being sent. If it finds damage, the transfer fails, and Raft's next
// attempt omits the file.
func (r *Region) openCopiedFile(path string) (io.ReadCloser, error) {
	return r.attachmentLog.Attachments.OpenCopied(path)
}

// checkReceivedAttachments returns an error if this voter would lack attachments after installing the snapshot in dir.
func (r *Region) checkReceivedAttachments(dir string) error {
	// The size is published after the attachments of its entries are stored. They must be durable too, because the
	// installation releases their staged copies.
	entries := r.replica.ledgerSize.Load()
	if err := r.attachmentLog.Attachments.Sync(); err != nil {
		return err
	}
	return attachmentstore.CheckReceived(dir, entries)
}

// transferIfDamaged transfers leadership to an intact voter if another one needs a snapshot, and this leader
// cannot send a complete one. All transfers for the sake of a disk share one attempt per diskTransferInterval.
func (r *Region) transferIfDamaged(ctx context.Context) {
	if time.Since(r.diskSpace.transferTriedAt) < diskTransferInterval || !r.isSnapshotIncomplete.Swap(false) {
		return
	}

	r.diskSpace.transferTriedAt = time.Now()
	for _, id := range r.otherVoters() {
		// The voter that needs the snapshot cannot win an election.
		if r.Acknowledged(id)+maxAppendEntries < r.replica.appliedIndex.Load() {
			continue
		}
		if peer, err := r.queryPeer(ctx, id, diskQueryTimeout); err != nil || peer.DiskLow || peer.IsDamaged {
			continue
		}

		r.cfg.Logger.Warn("a voter needs data that is damaged here: transferring leadership",
			"peer", string(id))
		err := r.LeadershipTransfer(ctx, id)
		if err == nil {
			return
		}
		r.cfg.Logger.Warn("failed to transfer leadership", "error", err)
	}
}
