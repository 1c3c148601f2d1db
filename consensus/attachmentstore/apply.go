package attachmentstore

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
)

// proposedEntryBase is the base of the placeholder indexes for proposed proofs, which have no ledger entry yet. Their
// records carry proposedEntryBase plus the proof's position in the command. That is beyond every ledger, so no erasure
// covers them.
const proposedEntryBase = 1 << 62

// EncodeExtensions encodes attachments as the extensions of a Raft entry. attachments[i] belongs to the command's i-th
// proof.
func EncodeExtensions(attachments [][]attachment.Attachment) []byte {
	size := 0
	for _, ofProof := range attachments {
		size += ExtensionBytes(ofProof)
	}

	block := make([]byte, 0, size)
	for position, ofProof := range attachments {
		for _, item := range ofProof {
			// The proof has no ledger index yet, so use a placeholder that encodes its position in the command.
			block = AppendRecord(block, &Record{Entry: proposedEntryBase + int64(position), Attachment: item})
		}
	}
	return block
}

// ExtensionBytes returns how many bytes the attachments of one proof add to a Raft entry.
func ExtensionBytes(attachments []attachment.Attachment) (size int) {
	for i := range attachments {
		size += attachment.RecordBytes + len(attachments[i].Text)
	}
	return size
}

// Apply copies the attachments of an applied Raft entry to the permanent store. receipts are the state machine's
// results for its proofs, and say which ledger entry each belongs to. The copies are durable only after [Store.Sync].
func (l *Log) Apply(log *raft.Log, receipts []fsm.Receipt) error {
	block, _ := assignLedgerEntries(log.Extensions, receipts)
	l.recordEntryRange(log.Index, block)
	return l.Attachments.addUnsynced(block)
}

// Restore repeats [Log.Apply] for the Raft entries after the snapshot, up to last, because a crash may have kept their
// ledger entries but lost their attachments. state must have applied them. Call [Store.Forbid] first.
func (l *Log) Restore(state fsm.ViewOpener, last uint64) error {
	return l.forEachBlockToRestore(state, last, l.Attachments.addUnsynced)
}

// RestoreTo is [Log.Restore] for a copy of the state that may never be installed, as in a recovery. It writes the
// attachments of the Raft entries after the snapshot, up to last, to a file in that copy's directory, from which
// [Store.MoveFrom] imports them.
func (l *Log) RestoreTo(dir string, state fsm.ViewOpener, last uint64) error {
	var all []byte
	err := l.forEachBlockToRestore(state, last, func(block []byte) error {
		all = append(all, block...)
		return nil
	})
	if err != nil || len(all) == 0 {
		return err
	}
	return durable.Create(filepath.Join(dir, copyPrefix+stagedName), all, fileMode)
}

// forEachBlockToRestore calls visit for each Raft entry after the snapshot, up to last, that has attachments. It reads
// them from their staged copy, which was synced with the entry, and passes the block of encoded records that
// [Log.Apply] would store. It looks up the proofs' receipts, which have their ledger indexes, in state.
func (l *Log) forEachBlockToRestore(state fsm.ViewOpener, last uint64, visit func(block []byte) error) error {
	l.stagingMu.RLock()
	defer l.stagingMu.RUnlock()

	return l.forEachStagedEntry(l.releasedIndex+1, last, func(log *raft.Log, location Location) error {
		staged, err := l.staged.Read(location)
		if err != nil {
			return err
		}

		receipts, err := fsm.Query(state, func(v *fsm.View) ([]fsm.Receipt, error) { return v.ReceiptsOf(log.Data) })
		if err != nil {
			return fmt.Errorf("restore the attachments of Raft entry %d: %w", log.Index, err)
		}

		// A proof without a receipt may have been pruned from the ledger, while its attachment is still stored, as an
		// agent's memory is. So the range of ledger entries is certain only if no record is missing.
		block, dropped := assignLedgerEntries(staged, receipts)
		if dropped == 0 && len(staged) == int(location.Length) {
			l.recordEntryRange(log.Index, block)
		}
		return visit(block)
	})
}

// recordEntryRange remembers which ledger entries the attachments of a Raft entry belong to. Once the log's own, staged
// copy of them is gone, [Log.readReleased] finds them by that range to serve a lagging voter.
func (l *Log) recordEntryRange(index uint64, block []byte) {
	first, last := entryRangeOf(block)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.entryRanges[index] = entryRange{first, last}
}

// assignLedgerEntries rewrites the attachment records in a Raft entry's extensions for the permanent store. A proposed
// record has only a placeholder for the position of its proof, and gets the ledger index, session and agent from that
// proof's receipt. It drops and counts the records that the region does not keep.
func assignLedgerEntries(extensions []byte, receipts []fsm.Receipt) (block []byte, dropped int) {
	block = make([]byte, 0, 2*len(extensions)) // with room for the names of sessions and agents
	forEachRecord(extensions, func(_ int, rec *parsedRecord) {
		position := rec.entry - proposedEntryBase
		switch {
		case position < 0:
			// The record already has its ledger index, because the leader rebuilt this old Raft entry from its
			// permanent store.
			block = appendHeader(block, rec.entry, string(rec.session), string(rec.agent), rec.digest, len(rec.body))
		case position < int64(len(receipts)) && keepsAttachments(&receipts[position]):
			receipt := &receipts[position]
			block = appendHeader(block, receipt.Index, receipt.Session, receipt.AgentID, rec.digest, len(rec.body))
		default:
			dropped++
			return
		}
		block = append(block, rec.body...)
	})
	return block, dropped
}

// keepsAttachments reports whether the attachments of the proof with this receipt are stored. It refuses those that no
// quota limits, and those that the usual way of erasing them would miss.
func keepsAttachments(receipt *fsm.Receipt) bool {
	// Only a new ledger entry counts against a quota, so other proofs could fill the disk.
	if !receipt.HasEntry || receipt.Repeated {
		return false
	}

	switch receipt.Action {
	case action.MemoryStore, action.PatternReport:
		// A denied memory (an agent's note) does not exist, so no agent could delete it. No person has signed a denied
		// report.
		return receipt.Accepted()
	case action.ApprovalGrant, action.ApprovalEnd:
		// Erasing a tool call also erases the approvers' decisions on it, but finds only those that ended its wait for
		// approval.
		return receipt.Ends != 0
	case action.SessionTransition:
		// A step with a verdict is a tool call, and is kept even if denied. Another step may report a call's output. If
		// it is denied, it is not linked to that call, so erasing the call would miss it.
		return receipt.Accepted() || receipt.Verdict != ""
	default:
		return true
	}
}

// addUnsynced appends those of the encoded records in block that the store lacks, without syncing them.
func (s *Store) addUnsynced(block []byte) (err error) {
	// Nearly all blocks belong to new entries, and need no lookup. The others are being reapplied after a crash.
	if first, _ := entryRangeOf(block); s.hasEntryAtOrAfter(first) {
		block, err = s.Missing(block)
		if err != nil {
			return err
		}
	}

	_, err = s.appendUnsynced(block)
	return err
}

// hasEntryAtOrAfter reports whether the store may have a record of this ledger entry or a later one.
func (s *Store) hasEntryAtOrAfter(entry int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.segments, func(seg *segment) bool { return seg.last >= entry })
}
