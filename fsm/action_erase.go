package fsm

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// With text.erase, an operator erases texts beside envelopes. The ledger and the state have only the
// digests of these texts, so they do not change. The program that stores the texts calls [Machine.Erasures] to learn
// which ones to delete.

// ErasedTextsMax is the most texts that one entry can name.
const ErasedTextsMax = 256

// Erasure names the texts that an entry erased: those with the given digests, those of memories, or all texts of a
// session or of an agent.
type Erasure struct {
	_        struct{} `cbor:",toarray"`
	Texts    [][32]byte
	Session  string
	Agent    string
	Memories []MemoryText
	// Index is that of the entry. It erases the texts of a memory, a session or an agent only from earlier proofs.
	Index int64 `cbor:"-"`
}

func (a *parsedAction) readErase(data *pci.Object) { a.erase = ReadErasure(data) }

// ReadErasure reads payload.data of text.erase. It reports mistakes with [pci.Object.Failf].
func ReadErasure(data *pci.Object) Erasure {
	var e Erasure
	named := 0
	if data.Has("texts") {
		named++
		for _, text := range data.Texts("texts", ErasedTextsMax, 64) {
			var sum [32]byte
			if !pci.DecodeHex(sum[:], text) {
				data.Failf("data.texts must hold the sha256 of texts, 64 lower-case hexadecimal digits each")
			}
			e.Texts = append(e.Texts, sum)
		}
	}

	if data.Has("session") {
		named++
		e.Session = sessionID(data)
	}
	if data.Has("agent_id") {
		named++
		e.Agent = agentID(data)
	}

	emptyList := data.Has("texts") && len(e.Texts) == 0
	if named != 1 || emptyList {
		data.Failf("text.erase names what to erase by one of data.texts, data.session and data.agent_id")
	}
	readReason(data)
	return e
}

// accepted reports whether the entry has an accepted proof of an action.
func (e *Entry) accepted(action string) bool {
	return e.Kind == EntryProof && e.Envelope.Payload.Action == action && e.Outcome.Code == pci.Success
}

// Erasure returns the texts that the entry erased with text.erase. ok is false for other entries; see also
// [Entry.ForgottenMemory].
func (e *Entry) Erasure() (erased Erasure, ok bool) {
	if !e.accepted(action.AttachmentErase) {
		return erased, false
	}

	erased = ReadErasure(pci.ReadObject(e.Envelope.Payload.Data)) // an accepted proof has no fault
	erased.Index = e.Index
	return erased, true
}

// eraseTexts records which texts to erase. It denies an unknown agent, which may be a typing error. A session can have
// texts although the state does not know it: all its calls were denied, or it has expired.
func (m *Machine) eraseTexts(eval *evaluation) error {
	if id := eval.act.erase.Agent; id != "" {
		_, found, err := m.agent(id)
		if err != nil {
			return err
		}
		if !found {
			return refuse(pci.RejectInvariantFailed, reasonAgentUnknown)
		}
	}

	return save(m.enc, m.scratch, indexedKey(stateErasure, m.log.Size()), &eval.act.erase)
}

// Erasures lists the erasures of the entries from an index on. Any goroutine may call it.
func (m *Machine) Erasures(from int64) (list []Erasure, err error) {
	v, err := m.View()
	if err != nil {
		return nil, err
	}

	prefix, upper := stateRange(stateErasure)
	err = v.snap.Scan(indexedKey(stateErasure, max(from, 0)), upper, func(key, value []byte) error {
		index, err := entryIndex(key[len(prefix):])
		if err != nil {
			return err
		}

		e := Erasure{Index: index}
		if err := m.enc.dec.Unmarshal(value, &e); err != nil {
			return fmt.Errorf("decode the erasure of entry %d: %w", e.Index, err)
		}

		list = append(list, e)
		return nil
	})

	return list, errors.Join(err, v.Close())
}
