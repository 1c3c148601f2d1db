package certificate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of an adoption: a document, and a proof or the signatures of a quorum.
const (
	adoptionBytesMax = 2 * federation.DocumentBytesMax
	adoptionDepthMax = pci.DepthMax + 2
)

// ErrAdoption is matched by every error of a [Client] that refuses a document.
var ErrAdoption = errors.New("the federation document does not follow the trusted one")

// refusedAdoption matches [ErrAdoption], and has the text of its cause.
type refusedAdoption struct{ error }

func (r refusedAdoption) Unwrap() []error { return []error{ErrAdoption, r.error} }

// Source serves the adoptions of federation documents, in the form of [entry.Adoption.AppendCanonical]. It may lie.
type Source interface {
	AdoptionText(ctx context.Context, version int64) ([]byte, error)
}

// document lets [Document] embed a federation document in a field that other packages cannot set.
type document = federation.Document

// Document is a federation document that a [Client] trusts: the one that it was given, or a verified successor. Only a
// Client constructs one. The caller must not change it.
type Document struct {
	*document

	adoption *entry.Adoption
}

// Federation returns the document itself.
func (d Document) Federation() *federation.Document { return d.document }

// Adoption returns the signatures that activated the document, or nil if the client was given the document.
func (d Document) Adoption() *entry.Adoption { return d.adoption }

// Client is the light client, which alone decides which federation document and which certificates to trust. It
// enforces two invariants:
//
//  1. One chain of documents. It trusts the document that it was given, and each successor that the previous version
//     has decided: see [Client.Adopt].
//  2. Trust never goes back. A signature counts only under the regions and keys of the latest of these documents: see
//     [Client.Verify].
//
// A Client is not safe for concurrent use.
type Client struct {
	trusted []Document // from the given one to the latest; empty until Begin if none was given

	// last is the document that the next adoption must follow. It is the latest trusted one, unless Begin has started
	// a history that has not reached the given document.
	last *federation.Document
	// wasAlone is true if the client trusted a single region before the last change. See [entry.Adoption.CheckStep].
	wasAlone bool

	voter votingRegion
}

// NewClient returns a client that trusts a document. The document must come from the user or from the node's own
// state, never from the peer that is being checked. If it is nil, the client trusts the first document that is passed
// to [Client.Begin], which shows only that a history is consistent. Begin must then be the first call.
func NewClient(trusted *federation.Document) *Client {
	if trusted == nil {
		return &Client{}
	}
	return &Client{trusted: []Document{{document: trusted}}, last: trusted}
}

// Clone returns a client that continues independently.
func (c *Client) Clone() *Client {
	clone := *c
	clone.trusted = slices.Clone(c.trusted)
	return &clone
}

// Latest returns the latest trusted document.
func (c *Client) Latest() Document { return c.trusted[len(c.trusted)-1] }

// Documents returns the trusted documents, from the given one to the latest. The caller must not change the slice.
func (c *Client) Documents() []Document { return slices.Clip(c.trusted) }

// Begin starts a history at an untrusted document, such as the first one of a ledger. It must come before
// [Client.Adopt], which checks each step of that history. The client trusts only the successors of its given document.
func (c *Client) Begin(first *federation.Document) error {
	if len(c.trusted) == 0 {
		c.trusted = []Document{{document: first}}
	}
	return c.advance(first, nil)
}

// Reached reports whether the history includes the given document. It is true if [Client.Begin] was not called.
func (c *Client) Reached() bool { return len(c.trusted) > 0 && c.last == c.Latest().document }

// Adopt verifies the next version of the history. An error matches [ErrAdoption], and leaves the client unchanged. It
// also matches [entry.ErrRemoval] if the change may be honest, but cannot be verified.
func (c *Client) Adopt(a *entry.Adoption) error {
	// The given document vouches for each version up to its own, because it has their digests.
	vouched := c.last.Version < c.trusted[0].Version
	wasAlone := len(c.last.Regions) == 1 && !vouched

	next, err := a.CheckStep(c.last, c.wasAlone || vouched)
	if err != nil {
		return refusedAdoption{err}
	}
	if err := c.advance(next, a); err != nil {
		return err
	}

	c.wasAlone = wasAlone
	return nil
}

// advance makes next the last document of the history. It is trusted if its adoption follows a trusted document.
func (c *Client) advance(next *federation.Document, adoption *entry.Adoption) error {
	given := c.trusted[0].document
	switch {
	case next.Version == given.Version && next.Digest() != given.Digest():
		return refusedAdoption{fmt.Errorf("%w: the history has another version %d than the trusted one",
			ErrOtherDocument, next.Version)}
	case next.Version == given.Version:
		next = given
	case adoption != nil && c.Reached():
		c.trusted = append(c.trusted, Document{document: next, adoption: adoption})
	}

	c.last = next
	return nil
}

// Follow adopts the documents of a source, up to a version. After an error, the client keeps those that it has
// verified. The error is the source's own, or matches [ErrAdoption].
func (c *Client) Follow(ctx context.Context, source Source, version int64) error {
	for c.last.Version < version {
		next := c.last.Version + 1
		text, err := source.AdoptionText(ctx, next)
		if err != nil {
			return fmt.Errorf("version %d of the federation document: %w", next, err)
		}

		adoption, err := ParseAdoption(text)
		if err == nil {
			err = c.Adopt(adoption)
		}
		if err != nil {
			return fmt.Errorf("version %d of the federation document: %w", next, err)
		}
	}
	return nil
}

// Ledger is a local copy of a ledger. It may be forged.
type Ledger interface {
	// Adoptions visits the adoptions of all documents but the first, newest first, until visit returns false.
	Adoptions(visit func(*entry.Adoption) bool) error
}

// FollowLedger is like [Client.Follow] for all later documents that a ledger has activated.
func (c *Client) FollowLedger(ledger Ledger) error {
	var newestFirst []*entry.Adoption
	err := ledger.Adoptions(func(a *entry.Adoption) bool {
		isLater := a.Version > c.last.Version
		if isLater {
			newestFirst = append(newestFirst, a)
		}
		return isLater
	})
	if err != nil {
		return err
	}

	for _, a := range slices.Backward(newestFirst) {
		if err := c.Adopt(a); err != nil {
			return fmt.Errorf("version %d of the federation document: %w", a.Version, err)
		}
	}
	return nil
}

// Restored returns a client for the other chain of a lone region that was restored from an older backup, or nil. That
// chain begins at the same given document, and is followed in the source up to a version.
//
// This is the only way to leave a chain. The other one must have a recovery that the latest operators of this one
// have signed after all its adoptions. Otherwise a removed operator could branch off, also with the proof of a restore
// that was only practiced.
func (c *Client) Restored(ctx context.Context, source Source, version int64) *Client {
	latest := c.Latest()
	if len(latest.Regions) > 1 {
		return nil
	}

	// Wherever the source ends or lies, the documents before that point are verified.
	other := NewClient(c.trusted[0].document)
	_ = other.Follow(ctx, source, version)
	recovery := other.lastRecovery()
	if recovery == nil {
		return nil
	}

	isLater := !slices.ContainsFunc(c.trusted[1:], func(d Document) bool {
		return d.adoption.Proof != nil && d.adoption.Proof.TimestampMicros() >= recovery.TimestampMicros()
	})
	if !isLater || latest.CheckOperators(latest.Regions[0].Name, recovery, nil) != nil {
		return nil
	}
	return other
}

// lastRecovery returns the latest proof of region.recover that adopted a trusted document, or nil.
func (c *Client) lastRecovery() *pci.Envelope {
	for _, d := range slices.Backward(c.trusted[1:]) {
		if proof := d.adoption.Proof; proof != nil && proof.Payload.Action == action.RegionRecover {
			return proof
		}
	}
	return nil
}

// ParseAdoption parses the result of [entry.Adoption.AppendCanonical]. It verifies nothing. An error matches
// [ErrAdoption].
func ParseAdoption(text []byte) (*entry.Adoption, error) {
	value, err := pci.Parse(text, pci.Limits{BytesMax: adoptionBytesMax, DepthMax: adoptionDepthMax})
	if err != nil {
		return nil, refusedAdoption{err}
	}

	object := pci.ReadObject(value)
	adoption := entry.ReadAdoption(object)
	if err := object.Done(); err != nil {
		return nil, refusedAdoption{err}
	}
	return &adoption, nil
}
