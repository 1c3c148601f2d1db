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

// saveReference records that the ledger entry at index references a federation document or lock report by its digest,
// so that replaying the entry needs that text. A zero byte follows the digest unless the entry activates the document.
func saveReference(tx *kv.Tx, index int64, digest [32]byte, activates bool) {
	record := digest[:]
	if !activates {
		record = append(record, 0)
	}
	tx.Set(kv.Numbered(keyReference, index), record)
}

// parseReference decodes a record of [saveReference]: the index of a ledger entry, the digest of the federation
// document or lock report that it references, and whether it activates that document.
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

// ImportText stores a federation document or lock report from an untrusted snapshot. needed has the digests that the
// imported entries reference and that are still missing. It removes the text's digest from needed, and fails if that is
// not in it, or does not match the key.
func ImportText(tx *kv.Tx, key, text []byte, needed map[[32]byte]bool) error {
	digest := federation.DigestOf(text)
	if !needed[digest] || !bytes.Equal(key, textKey(digest)) {
		return errors.New("no entry references this federation document")
	}

	delete(needed, digest)
	tx.Set(key, text)
	return nil
}

// ImportEntry indexes the federation document or lock report that an entry from a snapshot references, if any. It adds
// the digest to needed, the set of texts that the snapshot must still supply.
func ImportEntry(tx *kv.Tx, e *entry.Entry, needed map[[32]byte]bool) {
	if digest, references := e.RequiredDocument(); references {
		_, activates := e.Activates()
		saveReference(tx, e.Index, digest, activates)
		needed[digest] = true
	}
}

// Check verifies that every federation document that the ledger references is stored with the right digest, and that
// the last one to be activated has the digest active.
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
