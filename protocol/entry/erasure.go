package entry

import (
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// ErasedAttachmentsMax is the most attachments that one entry can name.
const ErasedAttachmentsMax = 256

// Erasure names the attachments that an entry erased: those with the given digests, those of memories, or all
// attachments of a session or of an agent.
type Erasure struct {
	_           struct{} `cbor:",toarray"`
	Attachments [][32]byte
	Session     string
	Agent       string
	Memories    []MemoryAttachment
	// Index is that of the entry. It erases the attachments of a memory, a session or an agent only from earlier
	// proofs.
	Index int64 `cbor:"-"`
}

// MemoryAttachment names the attachment of a memory. Anybody can copy a digest, so it names only attachments that the
// author sent outside of sessions. Those include its attempts that waited for an approval.
type MemoryAttachment struct {
	Author string
	Text   [32]byte
}

// ReadErasure reads payload.data of text.erase. It reports mistakes with [pci.Object.Failf].
func ReadErasure(data *pci.Object) Erasure {
	var erasure Erasure
	named := 0
	if data.Has("texts") {
		named++
		for _, text := range data.Texts("texts", ErasedAttachmentsMax, 64) {
			var sum [32]byte
			if !pci.DecodeHex(sum[:], text) {
				data.Failf("data.texts must hold the sha256 of texts, 64 lower-case hexadecimal digits each")
			}
			erasure.Attachments = append(erasure.Attachments, sum)
		}
	}

	if data.Has("session") {
		named++
		erasure.Session = ReadSessionID(data)
	}
	if data.Has("agent_id") {
		named++
		erasure.Agent = ReadAgentID(data)
	}

	emptyList := data.Has("texts") && len(erasure.Attachments) == 0
	if named != 1 || emptyList {
		data.Failf("text.erase names what to erase by one of data.texts, data.session and data.agent_id")
	}
	ReadReason(data)
	return erasure
}

// Erasure returns the attachments that the entry erased with text.erase. ok is false for other entries; see also
// [Entry.ForgottenMemory].
func (e *Entry) Erasure() (erased Erasure, ok bool) {
	if !e.Accepted(action.AttachmentErase) {
		return erased, false
	}

	erased = ReadErasure(pci.ReadObject(e.Envelope.Payload.Data)) // an accepted proof has no fault
	erased.Index = e.Index
	return erased, true
}
