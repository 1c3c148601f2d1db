package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
)

// ErasedAttachmentsMax is the maximum number of attachments that one entry can list.
const ErasedAttachmentsMax = 256

// Erasure identifies the attachments that an entry erased: attachments with specific digests, the attachments of
// memories, or all attachments of a session or an agent.
type Erasure struct {
	_           struct{} `cbor:",toarray"`
	Attachments [][32]byte
	Session     string
	Agent       string
	Memories    []MemoryAttachment
	// Index is the entry's index. Attachments are erased only from earlier proofs.
	Index int64 `cbor:"-"`
}

// MemoryAttachment identifies a memory's attachment. Because anyone can copy a digest, it matches only attachments that
// the author sent outside of sessions, including attempts that were pending approval.
type MemoryAttachment struct {
	Author string
	Text   [32]byte // digest of the text
}

// ReadErasure reads the payload.data of attachment.erase, which selects the off-ledger texts to erase by their digests,
// by session or by agent. It reports errors with [pci.Object.Failf].
func ReadErasure(data *pci.Object) Erasure {
	var erasure Erasure
	selectors := 0
	if data.Has("attachments") {
		selectors++
		for _, text := range data.Texts("attachments", ErasedAttachmentsMax, 64) {
			var sum [32]byte
			if !pci.DecodeHex(sum[:], text) {
				data.Failf("data.attachments must contain the SHA-256 digests of attachments (64 lowercase " +
					"hexadecimal digits each)")
			}
			erasure.Attachments = append(erasure.Attachments, sum)
		}
	}

	if data.Has("session") {
		selectors++
		erasure.Session = ReadSessionID(data)
	}
	if data.Has("agent_id") {
		selectors++
		erasure.Agent = ReadAgentID(data)
	}

	isEmptyList := data.Has("attachments") && len(erasure.Attachments) == 0
	if selectors != 1 || isEmptyList {
		data.Failf("attachment.erase requires exactly one of data.attachments, data.session and data.agent_id")
	}
	ReadReason(data) // only validates the field
	return erasure
}

// Erasure returns the attachments (off-ledger texts) that the entry erased with attachment.erase. ok is false for other
// entries; see also [Entry.ForgottenMemory].
func (e *Entry) Erasure() (erased Erasure, ok bool) {
	if e.Accepted(action.RegionLimitKey) {
		previous := ReadLimitKey(pci.ReadObject(e.Envelope.Payload.Data)).Previous
		return Erasure{Attachments: [][32]byte{previous}, Index: e.Index}, previous != [32]byte{}
	}
	if !e.Accepted(action.AttachmentErase) {
		return erased, false
	}

	erased = ReadErasure(pci.ReadObject(e.Envelope.Payload.Data)) // an accepted proof is well formed
	erased.Index = e.Index
	return erased, true
}

// LimitKey is the payload.data of region.limitkey. The key is the salt of an attachment, so it is replicated, backed up
// and erased like any attachment, and never reaches another region.
type LimitKey struct {
	Key      [32]byte // digest of that attachment
	Previous [32]byte // digest of the key that it replaces and erases; zero for the first
}

// ReadLimitKey reads the payload.data of region.limitkey. It reports errors with [pci.Object.Failf].
func ReadLimitKey(data *pci.Object) (key LimitKey) {
	value, _ := data.Any("key")
	digest, isDigest := attachment.ParseDigest(value)
	if !isDigest || !pci.DecodeHex(key.Previous[:], data.Text("previous", 64)) || digest.SHA256 == key.Previous {
		data.Failf("data.key must be the digest of a new attachment, and data.previous the SHA-256 of the last one")
	}
	key.Key = digest.SHA256
	return key
}
