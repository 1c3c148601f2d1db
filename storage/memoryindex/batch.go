package memoryindex

import (
	"fmt"
	"math"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/memories"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// A batch applies entries to the index in one transaction.
type batch struct {
	*Follower
	view   *fsm.View
	tx     *Tx
	source Attachments

	from, to int64                    // the range of entries that texts covers
	texts    map[attachmentKey]string // the text of each of their attachments

	authors map[string]int64 // of the memories that it has added: the entry of each one's first
}

type attachmentKey struct {
	entry int64
	sum   [32]byte
}

// apply adds the attachments that arrived late, and then the entries.
func (b *batch) apply(from, to int64) error {
	late, err := b.tx.Missing(b.arrived)
	for i := 0; err == nil && i < len(late); i++ {
		var text string
		_, text, err = b.readRecord(late[i].ID, late[i].Index, 1)
		if text != "" {
			err = b.tx.Fill(late[i], text)
		}
	}
	if err != nil {
		return err
	}

	// The state keeps every entry that concerns memories, so pruning changes nothing here.
	var kept []*entry.Entry
	err = b.view.PermanentEntriesBetween(from, to, func(e *entry.Entry) error {
		kept = append(kept, e)
		return nil
	})
	for i := 0; err == nil && i < len(kept); i++ {
		err = b.applyEntry(kept[i])
	}
	if err != nil {
		return err
	}
	return b.hideRevoked()
}

// hideRevoked hides the memories of revoked agents. It asks the state, because an entry that revokes an invitation or
// removes an operator does not name the agents that end with it.
func (b *batch) hideRevoked() (err error) {
	authors := b.authors
	if b.view.Revocations() != b.revocations {
		if authors, err = b.tx.Authors(); err != nil {
			return err
		}
	}

	for id, oldest := range authors {
		author, err := b.view.Registry().Agent(id)
		if err != nil {
			return err
		}
		if before := revokedBefore(author); oldest < before {
			if err := b.tx.Hide(id, before); err != nil {
				return err
			}
		}
	}
	return nil
}

// revokedBefore returns the entry before which the memories under an agent's id are those of a revoked key.
func revokedBefore(author *registry.Agent) int64 {
	if author.RevokedMillis != 0 {
		return math.MaxInt64
	}
	return author.RegisteredEntry
}

// readRecord returns the state's record of a memory, and its text, or "" if this voter does not have it. It reads the
// attachments of count entries at once. For a late attachment, count is 1: otherwise each would make a voter read old
// attachments again.
func (b *batch) readRecord(id string, index, count int64) (*memories.Memory, string, error) {
	rec, err := b.view.Memories().Get(id)
	if err != nil || rec.Forgotten != 0 {
		return rec, "", err
	}
	if index < b.from || index >= b.to {
		b.from = index
		b.to = index + count
		b.texts = map[attachmentKey]string{}
		records, _, err := b.source.AttachmentsFrom(b.from, b.to-1, math.MaxInt64)
		if err != nil {
			return nil, "", err
		}
		for _, r := range records {
			b.texts[attachmentKey{r.Entry, r.Attachment.Sum()}] = r.Attachment.Text
		}
	}

	return rec, b.texts[attachmentKey{index, rec.Text}], nil
}

func (b *batch) applyEntry(e *entry.Entry) error {
	if e.Envelope == nil || e.Outcome.Code != pci.Success {
		return nil
	}
	if s, ok := e.StoredMemory(); ok {
		return b.add(e, Memory{Scope: s.Scope, Replaces: s.Replaces, Sources: s.Sources, Until: s.Until})
	}
	if id, _, ok := e.ForgottenMemory(); ok {
		return b.forget(id, e.Index)
	}
	if erased, ok := e.Erasure(); ok && erased.Session == "" {
		return b.erase(erased)
	}
	return nil
}

func (b *batch) add(e *entry.Entry, m Memory) error {
	m.ID = fmt.Sprintf("%x", e.Envelope.Digest())
	m.Index = e.Index
	m.Time = e.ClockMillis()
	rec, text, err := b.readRecord(m.ID, m.Index, entriesAtATime)
	if err != nil {
		return err
	}

	m.Owner = rec.Owner
	m.Author = rec.Author
	m.Text = text
	m.Forgotten = rec.Forgotten != 0
	m.Key = scopeKey(m.Scope, rec.Owner)
	if r := e.Outcome.Ruling; r != nil {
		m.Approver = r.Approver
	}

	if _, seen := b.authors[m.Author]; !seen {
		b.authors[m.Author] = m.Index
	}
	return b.tx.Add(m)
}

// forget erases the versions of a memory that an entry has forgotten.
func (b *batch) forget(id string, entry int64) error {
	for id != "" {
		rec, err := b.view.Memories().Get(id)
		if err == nil && rec.Forgotten == entry {
			err = b.tx.Forget(id)
		}
		if err != nil {
			return err
		}
		id = rec.Replaces
	}
	return nil
}

// erase carries out a attachment.erase.
func (b *batch) erase(e entry.Erasure) error {
	ids, err := b.tx.IDs()
	for i := 0; err == nil && i < len(ids); i++ {
		var rec *memories.Memory
		rec, err = b.view.Memories().Get(ids[i])
		if err == nil && erases(e, rec) {
			err = b.tx.Forget(ids[i])
		}
	}
	return err
}

// erases reports whether a attachment.erase covers a memory that was stored before it.
func erases(e entry.Erasure, rec *memories.Memory) bool {
	return rec.Author == e.Agent || slices.Contains(e.Attachments, rec.Text)
}
