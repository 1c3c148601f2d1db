package region

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/textstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/outcome"
)

const textsBytesMax = 1 << 20 // after which another Raft entry begins

// KeepTexts stores the texts of committed proofs on the disks of a majority. receipts has the receipts of the proofs.
// It only works on the leader, and returns the same errors as Propose.
//
// A repeated proof may bring the texts that its first attempt did not store. It passes no gate and no quota, so
// KeepTexts itself stores no text twice, and none of a signer that was revoked since.
func (r *Region) KeepTexts(ctx context.Context, receipts []fsm.Receipt, texts [][]detached.Text) error {
	revoked, err := r.revokedRepeats(receipts)
	if err != nil {
		return UnknownOutcome(fmt.Errorf("look up the signers of repeated proofs: %w", err))
	}

	block := &textBlock{}
	for i := range receipts {
		receipt := &receipts[i]
		// The text of a denied memory is not kept, because no agent could forget it.
		refusedMemory := receipt.Action == action.MemoryStore && !receipt.Accepted()
		// No person has signed a denied report.
		refusedReport := receipt.Action == action.PatternReport && !receipt.Accepted()
		if !receipt.HasEntry || refusedMemory || refusedReport || revoked[receipt.Index] {
			continue
		}

		block.add(receipt, texts[i])
		if len(block.records) > textsBytesMax {
			if err := r.commitTexts(ctx, block); err != nil {
				return err
			}
			block = &textBlock{}
		}
	}
	return r.commitTexts(ctx, block)
}

// revokedRepeats reports for the entry of each repeated proof whether its signer was revoked.
func (r *Region) revokedRepeats(receipts []fsm.Receipt) (map[int64]bool, error) {
	revoked := map[int64]bool{}
	for i := range receipts {
		if receipts[i].Repeated {
			revoked[receipts[i].Index] = false
		}
	}
	if len(revoked) == 0 {
		return revoked, nil
	}

	err := r.replica.use(func(state StateMachine) error {
		view, err := state.View()
		if err != nil {
			return err
		}

		for index := range revoked {
			revoked[index], err = signerIsRevoked(view, index)
			if err != nil {
				break
			}
		}
		return errors.Join(err, view.Close())
	})
	return revoked, err
}

// signerIsRevoked reports whether the key that signed an entry has lost its rights. Its id may have a new key by now.
func signerIsRevoked(view *fsm.View, index int64) (bool, error) {
	entry, err := view.Entry(index)
	if err != nil {
		return false, err
	}
	signer := entry.Envelope.Sender

	if strings.HasPrefix(signer.AgentID, outcome.OperatorPrefix) {
		document, err := view.Document()
		if err != nil {
			return false, err
		}

		region, listed := document.Region(view.Region())
		if !listed {
			return true, nil
		}
		return !region.IsOperator(signer.PublicKey) && !region.IsRecoveryKey(signer.PublicKey), nil
	}

	agent, err := view.Agent(signer.AgentID)
	if errors.Is(err, fsm.ErrNotFound) {
		return false, nil // a newcomer whose first proof was refused
	}
	if err != nil {
		return false, err
	}
	return agent.RevokedMillis != 0 || agent.PublicKey != signer.PublicKey, nil
}

// textBlock has the texts for one Raft entry.
type textBlock struct {
	records      []byte
	entries      []int64
	newestRepeat int64 // the highest of the entries whose proof was repeated, or 0
}

func (b *textBlock) add(receipt *fsm.Receipt, texts []detached.Text) {
	for _, text := range texts {
		record := textstore.Record{Entry: receipt.Index, Session: receipt.Session, Agent: receipt.AgentID, Text: text}
		b.records = textstore.AppendRecord(b.records, &record)
	}

	b.entries = append(b.entries, receipt.Index)
	if receipt.Repeated {
		b.newestRepeat = max(b.newestRepeat, receipt.Index)
	}
}

// commitTexts commits those texts of a block that are not stored yet.
func (r *Region) commitTexts(ctx context.Context, block *textBlock) error {
	if len(block.records) == 0 {
		return nil
	}

	if err := r.textLocks.lock(ctx, block); err != nil {
		return NotCommitted(err)
	}

	records, err := r.unstoredTexts(block)
	if err != nil || len(records) == 0 {
		r.textLocks.unlock(block)
		return err
	}

	// The entries stay locked until Raft answers. Otherwise a sender could hang up, and repeat texts that are on their
	// way to the disk.
	wait := r.submit(raft.Log{Data: fsm.EncodeProofs(0, nil), Extensions: records})
	answered := make(chan error, 1)
	go func() { // counts as inFlight
		_, err := wait()
		r.textLocks.unlock(block)
		answered <- err
	}()

	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return UnknownOutcome(context.Cause(ctx))
	}
}

// unstoredTexts returns the records of a locked block that the store lacks.
func (r *Region) unstoredTexts(block *textBlock) ([]byte, error) {
	if !r.textLocks.mayBeStored(block) {
		return block.records, nil
	}

	records, err := r.texts.Missing(block.records)
	if err != nil {
		return nil, UnknownOutcome(err)
	}
	return records, nil
}

// textLocks lets one caller at a time store the texts of a ledger entry.
type textLocks struct {
	mu           sync.Mutex
	held         map[int64]chan struct{} // by entry; unlock closes the channel
	newestRepeat int64                   // of all blocks so far
}

// lock locks all entries of a block at once, so that two callers never wait for each other.
func (l *textLocks) lock(ctx context.Context, block *textBlock) error {
	for {
		unlocked := l.tryLock(block)
		if unlocked == nil {
			return nil
		}

		select {
		case <-unlocked:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// tryLock returns nil if it has locked the entries. Otherwise it returns the channel of one that is locked.
func (l *textLocks) tryLock(block *textBlock) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, entry := range block.entries {
		if unlocked, held := l.held[entry]; held {
			return unlocked
		}
	}

	if l.held == nil {
		l.held = map[int64]chan struct{}{}
	}
	unlocked := make(chan struct{})
	for _, entry := range block.entries {
		l.held[entry] = unlocked
	}
	l.newestRepeat = max(l.newestRepeat, block.newestRepeat)
	return nil
}

func (l *textLocks) unlock(block *textBlock) {
	l.mu.Lock()
	defer l.mu.Unlock()

	close(l.held[block.entries[0]])
	for _, entry := range block.entries {
		delete(l.held, entry)
	}
}

// mayBeStored reports whether a locked block has a repeat, or a first attempt that a repeat may have overtaken. Other
// blocks, which are nearly all, need no lookup.
func (l *textLocks) mayBeStored(block *textBlock) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	return slices.Min(block.entries) <= l.newestRepeat
}
