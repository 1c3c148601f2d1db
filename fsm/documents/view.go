package documents

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Ledger is the ledger whose state a [View] reads.
type Ledger interface {
	// Document returns the active federation document, or [store.ErrNotFound] before genesis.
	Document() (*federation.Document, error)
	// Entry returns the entry at an index.
	Entry(index int64) (*entry.Entry, error)
}

// View reads the module's records.
type View struct {
	state  store.Reader
	region string
	ledger Ledger
}

// NewView returns the view of a region's state. The ledger must be from the same snapshot.
func NewView(state store.Reader, region string, ledger Ledger) View {
	return View{state: state, region: region, ledger: ledger}
}

// Text returns the canonical form of a federation document or lock report that the ledger references by digest, or
// [store.ErrNotFound].
func (v View) Text(digest [32]byte) ([]byte, error) {
	b, err := v.state.Get(textKey(digest))
	if err != nil {
		return nil, fmt.Errorf("federation document %x: %w", digest, err)
	}
	return b, nil
}

// NextReference finds the first entry, at index from or later, that references a federation document or lock report. It
// returns the entry's index and the document's digest. Replaying the entry needs the document. found is false if there
// is no such entry.
func (v View) NextReference(from int64) (index int64, digest [32]byte, found bool, err error) {
	err = v.state.Scan(kv.Numbered(keyReference, from), []byte{keyReference + 1}, func(key, value []byte) error {
		if index, digest, _, err = parseReference(key, value); err != nil {
			return fmt.Errorf("list federation documents: %w", err)
		}
		found = true
		return store.ErrStopScan
	})
	return index, digest, found, err
}

// At returns the federation document under which the entry at an index was evaluated. An entry that adopts a document
// was evaluated under the one before.
func (v View) At(index int64) (*federation.Document, error) {
	// Find the last activation before the entry. Entry 0 is evaluated under the document that it activates.
	var digest [32]byte
	found := false
	err := v.state.Scan([]byte{keyReference}, kv.Numbered(keyReference, max(index, 1)), func(key, value []byte) error {
		_, referenced, activates, err := parseReference(key, value)
		if activates {
			digest = referenced
			found = true
		}
		return err
	})

	switch {
	case err != nil:
		return nil, fmt.Errorf("list federation documents: %w", err)
	case !found:
		return nil, fmt.Errorf("federation document at entry %d: %w", index, store.ErrNotFound)
	}

	// The active document is already parsed.
	if active, err := v.ledger.Document(); err != nil || active.Digest() == digest {
		return active, err
	}

	text, err := v.Text(digest)
	if err != nil {
		return nil, err
	}
	return federation.Parse(text)
}

// ByVersion returns a federation document that is or was active in this ledger, or [store.ErrNotFound].
func (v View) ByVersion(version int64) (*federation.Document, error) {
	if active, err := v.ledger.Document(); err != nil || active.Version == version {
		return active, err
	}

	// Find the document through its successor, which has its digest. That also works for the ledger's first document,
	// which has no adoption record. Adoptions are visited latest first, until the callback returns false.
	var successor *entry.Adoption
	err := v.Adoptions(func(a *entry.Adoption) bool {
		successor = a
		return a.Version-1 > version
	})
	if err != nil {
		return nil, err
	}
	if successor == nil || successor.Version-1 != version {
		return nil, fmt.Errorf("federation document version %d: %w", version, store.ErrNotFound)
	}

	next, err := successor.Parse()
	if err != nil {
		return nil, err
	}
	text, err := v.Text(next.Previous)
	if err != nil {
		return nil, err
	}
	return federation.Parse(text)
}

// Adoptions visits each federation document that replaced another in this ledger, together with the signatures that
// adopted it, latest first, until visit returns false.
func (v View) Adoptions(visit func(*entry.Adoption) bool) error {
	// Start at entry 1, because entry 0 activates the first document, which nobody adopted.
	var indices []int64
	err := v.state.Scan(kv.Numbered(keyReference, 1), []byte{keyReference + 1}, func(key, value []byte) error {
		index, _, activates, err := parseReference(key, value)
		if activates {
			indices = append(indices, index)
		}
		return err
	})
	if err != nil {
		return err
	}

	for _, index := range slices.Backward(indices) {
		e, err := v.ledger.Entry(index)
		if err != nil {
			return err
		}

		digest, _ := e.Activates()
		text, err := v.Text(digest)
		if err != nil {
			return err
		}
		if !visit(e.Adoption(text)) {
			return nil
		}
	}

	return nil
}

// DecisionOf returns the decision, a quorum of regions' commit votes, by which a version of the federation document
// became active, or [store.ErrNotFound] if the ledger has none.
func (v View) DecisionOf(version int64) (*federation.Decision, error) {
	// Adoptions are visited latest first, until the callback returns false.
	var found *federation.Decision
	err := v.Adoptions(func(a *entry.Adoption) bool {
		if a.Version == version {
			found = a.Decision
		}
		return a.Version > version
	})
	if err == nil && found == nil {
		err = fmt.Errorf("decision on federation document version %d: %w", version, store.ErrNotFound)
	}
	return found, err
}
