package documents

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// saveReference records that the entry at index references the document or lock report with a digest, and whether it
// activates that document.
func saveReference(tx *kv.Tx, index int64, digest [32]byte, activates bool) {
	record := digest[:]
	if !activates {
		record = append(record, 0)
	}
	tx.Set(kv.Numbered(keyReference, index), record)
}

// parseReference decodes a record of [saveReference].
func parseReference(key, value []byte) (index int64, digest [32]byte, activates bool, err error) {
	// One more byte follows the digest of a document that did not become active: see [saveReference].
	activates = len(value) == len(digest)
	validLength := activates || len(value) == len(digest)+1
	if len(key) != 1+8 || !validLength {
		return 0, digest, false, fmt.Errorf("federation document record %q has an invalid size of %d bytes",
			key, len(value))
	}

	index = int64(binary.BigEndian.Uint64(key[1:])) //nolint:gosec // written from an int64
	return index, [32]byte(value[:32]), activates, nil
}

// LoadText returns the stored document or lock report with a digest, or [store.ErrNotFound].
func LoadText(state store.Getter, digest [32]byte) ([]byte, error) { return state.Get(textKey(digest)) }

// Export visits the records that a snapshot needs: all documents and lock reports. [ImportEntry] derives the others.
func (v View) Export(ctx context.Context, visit func(key, value []byte) error) error {
	return kv.ScanTable(ctx, v.state, keyText, visit)
}

// IsTextKey reports whether a key, which must not be empty, is in the table that [View.Export] visits.
func IsTextKey(key []byte) bool { return key[0] == keyText }

// ImportText stores an untrusted record of [View.Export], and removes its digest from needed. It fails if the digest is
// not in needed, or does not match the key.
func ImportText(tx *kv.Tx, key, text []byte, needed map[[32]byte]bool) error {
	digest := federation.DigestOf(text)
	if !needed[digest] || !bytes.Equal(key, textKey(digest)) {
		return errors.New("no entry references this federation document")
	}

	delete(needed, digest)
	tx.Set(key, text)
	return nil
}

// ImportEntry records the document or lock report that an imported entry references, if any, and adds its digest to
// needed.
func ImportEntry(tx *kv.Tx, e *entry.Entry, needed map[[32]byte]bool) {
	if digest, references := e.RequiredDocument(); references {
		_, activates := e.Activates()
		saveReference(tx, e.Index, digest, activates)
		needed[digest] = true
	}
}

// Check verifies that every document that the ledger references is stored with the right digest, and that the last one
// to be activated has the digest active.
func (v View) Check(ctx context.Context, active [32]byte) error {
	last := [32]byte{}
	err := kv.ScanTable(ctx, v.state, keyReference, func(key, value []byte) error {
		_, digest, activates, err := parseReference(key, value)
		if err != nil {
			return err
		}
		if activates {
			last = digest
		}

		text, err := v.Text(digest)
		if err == nil && federation.DigestOf(text) != digest {
			err = fmt.Errorf("%w: the federation document stored under digest %x has a different digest",
				kv.ErrDiverged, digest)
		}
		return err
	})
	if err == nil && last != active {
		err = fmt.Errorf("%w: the last activated federation document has digest %x, but the state records %x",
			kv.ErrDiverged, last, active)
	}
	return err
}
