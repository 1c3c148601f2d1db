// Package memories is the state machine module that records agent memories and attachment erasures.
//
// The state contains only digests. The text is stored in attachments outside the ledger, so erasure does not change any
// root. The package does not store or delete attachments; nodes that hold them follow [View.Erasures].
package memories

import (
	"encoding/hex"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/memory"
)

// Memory is the state's record of a memory. The entry that stored it has the rest: see [entry.Entry.StoredMemory].
type Memory struct {
	_ struct{} `cbor:",toarray"`
	entry.MemoryAttachment
	Owner      string // see [OwnerOf]
	Scope      string
	Replaces   string // ID of a memory, or ""
	ReplacedBy string
	Version    int64 // 1 if it replaced none
	Forgotten  int64 // index of the entry that erased it; 0 if none did
}

// OwnerOf returns the owner of the memories that an agent stores. A self-registered agent cannot choose it.
func OwnerOf(agent *registry.Agent, region *federation.Region) string {
	if region.SingleOwner {
		return registry.SharedOwner
	}
	return agent.Payer()
}

func attachmentKey(t entry.MemoryAttachment) []byte {
	return stateMemoryByAttachment.Key(string(t.Text[:]) + t.Author)
}

// loadMemory returns the record of a memory, a note that an agent has stored, or denies an unknown ID.
func loadMemory(ex *module.Exec, id string) (rec Memory, err error) {
	found, err := kv.Load(ex.Tx, stateMemory.Key(id), &rec)
	if err == nil && !found {
		err = module.Deny(pci.RejectInvariantFailed, reasonMemoryUnknown)
	}
	return rec, err
}

// Store applies memory.store, which records a note that agents can recall later, or denies it. The note's text is an
// attachment, stored outside the ledger, and sent.Text is its digest. Its scope is the person, project or team that
// shares it. The digest of the proof becomes the memory's ID. The caller must then apply the policy's rules.
func Store(ex *module.Exec, agent *registry.Agent, digest [32]byte, sent *memory.Store) error {
	id := hex.EncodeToString(digest[:])
	rec := Memory{
		MemoryAttachment: entry.MemoryAttachment{Author: agent.ID, Text: sent.Text},
		Owner:            OwnerOf(agent, ex.Region),
		Scope:            sent.Scope,
		Replaces:         sent.Replaces,
		Version:          1,
	}
	if !agent.MayUseScope(sent.Scope) {
		return module.Deny(pci.RejectRoleViolation, reasonMemoryTeam)
	}
	if sent.Until != 0 && sent.Until <= ex.Now.ClockMillis {
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryExpired)
	}

	// If two memories shared an attachment, forgetting one would erase both.
	used, err := kv.Load(ex.Tx, attachmentKey(rec.MemoryAttachment), new(string))
	if err != nil {
		return err
	}
	if used {
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryExists)
	}

	if sent.Replaces != "" {
		if err := replaceMemory(ex, id, &rec); err != nil {
			return err
		}
	}

	if err := chargeMemoryLimit(ex, rec.Owner); err != nil {
		return err
	}
	if err := kv.Save(ex.Tx, attachmentKey(rec.MemoryAttachment), id); err != nil {
		return err
	}
	return kv.Save(ex.Tx, stateMemory.Key(id), &rec)
}

// chargeMemoryLimit counts a new memory, a note that an agent stores, against its owner's limit, or denies it if the
// limit is reached.
func chargeMemoryLimit(ex *module.Exec, owner string) error {
	var stored int64
	key := stateMemoryCount.Key(owner)
	if _, err := kv.Load(ex.Tx, key, &stored); err != nil {
		return err
	}
	if stored >= ex.Doc.Constitution.Limits.MemoriesPerOwner {
		return module.Deny(pci.RejectInvariantFailed, reasonMemoriesFull)
	}
	return kv.Save(ex.Tx, key, stored+1)
}

// replaceMemory links rec, a new memory (an agent's note) with the given ID, as the next version of rec.Replaces. It
// denies an old memory that is already replaced or forgotten, has too many versions, or has another scope: the person,
// project or team that shares it. Outside a team's scope, the owner must be the same too.
func replaceMemory(ex *module.Exec, id string, rec *Memory) error {
	old, err := loadMemory(ex, rec.Replaces)
	if err != nil {
		return err
	}

	ownerMayReplace := old.Owner == rec.Owner || memory.IsTeam(rec.Scope)
	switch {
	case old.Scope != rec.Scope || !ownerMayReplace:
		return module.Deny(pci.RejectRoleViolation, reasonMemoryScope)
	case old.ReplacedBy != "" || old.Forgotten != 0:
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryGone)
	case old.Version >= memory.VersionsMax:
		return module.Deny(pci.RejectInvariantFailed, reasonMemoryVersions)
	}

	old.ReplacedBy = id
	rec.Version = old.Version + 1
	return kv.Save(ex.Tx, stateMemory.Key(rec.Replaces), &old)
}

// mayForget reports whether the sender is an operator, the memory's author, or an agent of its owner.
func mayForget(ex *module.Exec, from *registry.Sender, rec *Memory) bool {
	return from.Operator || from.Agent.ID == rec.Author || OwnerOf(&from.Agent, ex.Region) == rec.Owner
}

// Forget applies memory.forget. It erases an agent's note, the memory with the ID latest, and its earlier versions, and
// stops at the first one that the sender may not forget. It returns the ID of the oldest one that it erased, or "".
func Forget(ex *module.Exec, from *registry.Sender, latest string) (oldest string, err error) {
	var erased entry.Erasure
	for id := latest; id != ""; {
		rec, err := loadMemory(ex, id)
		if err != nil {
			return "", err
		}
		if !mayForget(ex, from, &rec) {
			if id == latest {
				return "", module.Deny(pci.RejectRoleViolation, reasonMemoryOwner)
			}
			break
		}

		if rec.Forgotten == 0 {
			rec.Forgotten = ex.EntryIndex
			oldest = id
			erased.Memories = append(erased.Memories, rec.MemoryAttachment)
			ex.Tx.Delete(attachmentKey(rec.MemoryAttachment))
			if err := kv.Save(ex.Tx, stateMemory.Key(id), &rec); err != nil {
				return "", err
			}
		}

		id = rec.Replaces
	}

	if erased.Memories == nil {
		return "", nil
	}

	// The texts are attachments, stored outside the ledger. The nodes that hold them act on this record.
	return oldest, kv.Save(ex.Tx, stateErasure.Indexed(ex.EntryIndex), &erased)
}
