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

// Size limits for an adoption, which consists of a document and either a proof or a quorum's signatures.
const (
	adoptionBytesMax = 2 * federation.DocumentBytesMax
	adoptionDepthMax = pci.DepthMax + 2
)

// ErrAdoption matches every error that a [Client] returns when it rejects a federation document.
var ErrAdoption = errors.New("the federation document is not a valid successor to the trusted document")

// adoptionError is an error that matches [ErrAdoption] but has the message of its cause.
type adoptionError struct{ error }

func (r adoptionError) Unwrap() []error { return []error{ErrAdoption, r.error} }

// Source serves federation document adoptions, encoded by [entry.Adoption.AppendCanonical]. A Source is untrusted.
type Source interface {
	AdoptionText(ctx context.Context, version int64) ([]byte, error)
}

// document lets [Document] embed a federation document in a field that other packages cannot set.
type document = federation.Document

// Document is a federation document that a [Client] trusts: either its initial document or a verified successor. Only a
// Client can construct one. The caller must not modify it.
type Document struct {
	*document

	adoption *entry.Adoption
}

// Federation returns the underlying federation document.
func (d Document) Federation() *federation.Document { return d.document }

// Adoption returns the signatures that activated the document, or nil for the client's initial document.
func (d Document) Adoption() *entry.Adoption { return d.adoption }

// Client is a light client. It is the sole authority on which federation documents and certificates to trust, and it
// enforces two invariants:
//
//  1. There is a single chain of documents. The client trusts its initial document, and each successor that was decided
//     under the previous version; see [Client.Adopt].
//  2. Trust never moves backward. A signature is valid only under the regions and keys of the latest trusted document;
//     see [Client.Verify].
//
// A Client is not safe for concurrent use.
type Client struct {
	trusted []Document // from the initial document to the latest; empty until Begin if NewClient got nil

	// historyEnd is the document that the next adoption must follow. It is the latest trusted one, unless Begin has
	// started a history that has not yet reached the initial document.
	historyEnd *federation.Document

	votingRegion votingRegion // set by ForVote
}

// NewClient returns a light client with trusted as its initial federation document. The document must come from the
// user or from the node's own state, never from the peer being verified. If trusted is nil, [Client.Begin] must be
// called first, and the client trusts the document passed to it. In that case, verification shows only that a history
// is self-consistent.
func NewClient(trusted *federation.Document) *Client {
	if trusted == nil {
		return &Client{}
	}
	return &Client{trusted: []Document{{document: trusted}}, historyEnd: trusted}
}

// Clone returns an independent copy of c.
func (c *Client) Clone() *Client {
	clone := *c
	clone.trusted = slices.Clone(c.trusted)
	return &clone
}

// Latest returns the latest trusted document.
func (c *Client) Latest() Document { return c.trusted[len(c.trusted)-1] }

// Documents returns the trusted documents, from the initial one to the latest. The caller must not modify the slice.
func (c *Client) Documents() []Document { return slices.Clip(c.trusted) }

// Begin starts a history, a chain of federation document versions, at an untrusted document, such as the first one in a
// ledger. It must be called before [Client.Adopt], which verifies each step of that history. The client trusts only
// successors of its initial document, the one given to [NewClient]. If it has none, first takes that role.
func (c *Client) Begin(first *federation.Document) error {
	if len(c.trusted) == 0 {
		c.trusted = []Document{{document: first}}
	}
	return c.advanceHistory(first, nil)
}

// Reached reports whether the chain of federation documents that [Client.Begin] started has arrived at the client's
// initial, trusted document. It returns true if [Client.Begin] was not called.
func (c *Client) Reached() bool { return len(c.trusted) > 0 && c.historyEnd == c.Latest().document }

// Adopt verifies the next version of the federation document with the signatures in a, and appends it to the client's
// history. On failure, the client is unchanged and the error matches [ErrAdoption]. The error also matches
// [entry.ErrRestart] if the change may be legitimate but cannot be verified.
func (c *Client) Adopt(a *entry.Adoption) error {
	// Each document contains the digest of its predecessor, so the initial, trusted document pins all versions up to
	// its own. Only there may the history contain a restart, which removes lost regions without a quorum's signatures.
	isPinned := c.historyEnd.Version < c.trusted[0].Version

	next, err := a.CheckStep(c.historyEnd, isPinned)
	if err != nil {
		return adoptionError{err}
	}
	return c.advanceHistory(next, a)
}

// advanceHistory appends next to the chain of federation documents that the client has followed. That chain may start
// before the initial document, which the client was given to trust. Once it has reached that document, each successor
// with an adoption, the signatures that activated it, becomes trusted too. It returns an error if next conflicts with
// the initial document.
func (c *Client) advanceHistory(next *federation.Document, adoption *entry.Adoption) error {
	initial := c.trusted[0].document
	switch {
	case next.Version == initial.Version && next.Digest() != initial.Digest():
		return adoptionError{fmt.Errorf("%w: version %d in the history differs from the trusted document",
			ErrOtherDocument, next.Version)}
	case next.Version == initial.Version:
		// The history has reached the initial document. Reached detects that by comparing pointers.
		next = initial
	case adoption != nil && c.Reached():
		c.trusted = append(c.trusted, Document{document: next, adoption: adoption})
	}

	c.historyEnd = next
	return nil
}

// Follow fetches each later version of the federation document from source and verifies it, up to the given version. On
// failure, the client retains the documents that it has already verified. The error either comes from source or matches
// [ErrAdoption].
func (c *Client) Follow(ctx context.Context, source Source, version int64) error {
	for c.historyEnd.Version < version {
		next := c.historyEnd.Version + 1
		text, err := source.AdoptionText(ctx, next)
		if err != nil {
			return fmt.Errorf("federation document version %d: %w", next, err)
		}

		adoption, err := ParseAdoption(text)
		if err == nil {
			err = c.Adopt(adoption)
		}
		if err != nil {
			return fmt.Errorf("federation document version %d: %w", next, err)
		}
	}
	return nil
}

// Ledger is a local copy of a ledger. It may be forged.
type Ledger interface {
	// Adoptions calls visit with the adoption of each document except the first, from latest to oldest, until visit
	// returns false.
	Adoptions(visit func(*entry.Adoption) bool) error
}

// FollowLedger is like [Client.Follow] but reads from a local ledger. It verifies and adopts, oldest first, each later
// version of the federation document that the ledger has activated.
func (c *Client) FollowLedger(ledger Ledger) error {
	var latestFirst []*entry.Adoption
	err := ledger.Adoptions(func(a *entry.Adoption) bool {
		isLater := a.Version > c.historyEnd.Version
		if isLater {
			latestFirst = append(latestFirst, a)
		}
		return isLater
	})
	if err != nil {
		return err
	}

	for _, a := range slices.Backward(latestFirst) {
		if err := c.Adopt(a); err != nil {
			return fmt.Errorf("federation document version %d: %w", a.Version, err)
		}
	}
	return nil
}

// FollowRestoredChain returns a client for another chain of federation documents, or nil. Such a chain arises when a
// federation's only region is restored from an older backup, and loses versions. It starts at the same initial
// document, and is fetched from source up to the given version.
//
// This is the only way to switch chains. The alternate chain must contain a region.recover proof that the current
// chain's latest operators signed later than every document change in the current chain. Otherwise, a removed operator
// could fork the chain, for example by reusing the proof from a restore drill.
func (c *Client) FollowRestoredChain(ctx context.Context, source Source, version int64) *Client {
	latest := c.Latest()
	if len(latest.Regions) > 1 {
		return nil
	}

	alternate := NewClient(c.trusted[0].document)

	// Ignore the error. If the source stops or lies at some version, the documents before it are still verified.
	_ = alternate.Follow(ctx, source, version)
	recovery := alternate.latestRecovery()
	if recovery == nil {
		return nil
	}

	isLater := !slices.ContainsFunc(c.trusted[1:], func(d Document) bool {
		return d.adoption.Proof != nil && d.adoption.Proof.TimestampMicros() >= recovery.TimestampMicros()
	})
	if !isLater || latest.CheckOperators(latest.Regions[0].Name, recovery, nil) != nil {
		return nil
	}
	return alternate
}

// latestRecovery returns the latest region.recover proof, by which operators recovered a region, that activated one of
// the trusted federation documents. It returns nil if there is none.
func (c *Client) latestRecovery() *pci.Envelope {
	for _, d := range slices.Backward(c.trusted[1:]) {
		if proof := d.adoption.Proof; proof != nil && proof.Payload.Action == action.RegionRecover {
			return proof
		}
	}
	return nil
}

// ParseAdoption parses a federation document with the signatures that activated it, as written by
// [entry.Adoption.AppendCanonical]. It does not verify them. Any error matches [ErrAdoption].
func ParseAdoption(text []byte) (*entry.Adoption, error) {
	value, err := pci.Parse(text, pci.Limits{BytesMax: adoptionBytesMax, DepthMax: adoptionDepthMax})
	if err != nil {
		return nil, adoptionError{err}
	}

	object := pci.ReadObject(value)
	adoption := entry.ReadAdoption(object)
	if err := object.Done(); err != nil {
		return nil, adoptionError{err}
	}
	return &adoption, nil
}
