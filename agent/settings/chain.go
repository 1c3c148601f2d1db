package settings

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// A machine that has joined a team trusts neither a voter nor its own files for the rules. It starts from the
// document of its invitation, and adopts a later document or a region's layer only with the signatures that
// activated it. So operators can also loosen a rule, and nobody else can.

// trustRoot is the region that a machine joined, and the federation document that it trusted at that time.
type trustRoot struct {
	Region   string          `json:"region"`
	Document json.RawMessage `json:"document"`
}

// chainHead is an unverified claim about the active rules, from a node or a file.
type chainHead struct {
	Version     int64  `json:"document_version"`
	Digest      string `json:"document_digest"`
	RegionRules []byte `json:"region_rules,omitempty"` // a proof
}

// evidenceSource supplies the documents and adoptions that prove a head. It is a region or a [chainDir], and is
// untrusted.
type evidenceSource interface {
	certificate.Source
	DocumentText(ctx context.Context, digest string) ([]byte, error)
}

// errUnproven indicates a head that is forged, or older than a known one.
var errUnproven = errors.New("this machine will keep using its last verified rules")

// unprovenError returns an error that matches [errUnproven].
func unprovenError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", errUnproven, fmt.Errorf(format, args...))
}

// chain holds the verified federation documents since a trust root, and the region's latest verified layer. It is
// immutable once it is shared.
type chain struct {
	region      string
	lightClient *certificate.Client // starts at the trust root's document
	layer       *entry.RegionRules  // may be nil
	files       map[string][]byte   // the evidence, by file name
	policy      *Policy
}

// newChain returns a chain that has only the document of a trust root.
func newChain(root *trustRoot) (*chain, error) {
	document, err := federation.Parse(root.Document)
	if err != nil {
		return nil, fmt.Errorf("failed to read the federation document from region %.63q: %w", root.Region, err)
	}

	initial := &chain{region: root.Region, lightClient: certificate.NewClient(document), files: map[string][]byte{}}
	initial.rebuildPolicy()
	return initial, nil
}

func hexOf(digest [32]byte) string { return fmt.Sprintf("%x", digest) }

func (c *chain) first() certificate.Document { return c.lightClient.Documents()[0] }
func (c *chain) last() certificate.Document  { return c.lightClient.Latest() }

// index returns the position of a document in the chain, or -1.
func (c *chain) index(digest string) int {
	hasDigest := func(d certificate.Document) bool { return hexOf(d.Digest()) == digest }
	return slices.IndexFunc(c.lightClient.Documents(), hasDigest)
}

// head returns the head that describes the chain's latest document and layer.
func (c *chain) head() chainHead {
	latest := chainHead{Version: c.last().Version, Digest: hexOf(c.last().Digest())}
	if c.layer != nil {
		latest.RegionRules = c.layer.Proof.Canonical()
	}
	return latest
}

// rebuildPolicy derives c.policy from the latest document and the region's layer.
func (c *chain) rebuildPolicy() {
	var regionLayer *constitution.Layer
	if c.layer != nil {
		regionLayer = c.layer.Layer
	}
	c.policy = regionPolicy(c.region, hexOf(c.last().Digest()), &c.last().Constitution, regionLayer)
}

// follow verifies the path to a head, and returns the resulting chain without modifying c. With an error, it returns as
// much as it could verify, and never less than c. The error matches errUnproven unless the source failed to respond.
func (c *chain) follow(ctx context.Context, to chainHead, from evidenceSource) (*chain, error) {
	next := &chain{region: c.region, lightClient: c.lightClient, layer: c.layer, files: maps.Clone(c.files)}
	err := next.extend(ctx, to, from)
	if errors.Is(err, errUnproven) {
		if restored := next.followRestored(ctx, to, from); restored != nil {
			next = restored
			err = nil
		}
	}

	// Try the layer even if the documents are unproven: a voter that lags behind the invitation may still have it.
	if err == nil || errors.Is(err, errUnproven) {
		err = cmp.Or(err, next.adoptLayer(ctx, to.RegionRules, c.last(), from))
	}

	if next.last().Digest() == c.last().Digest() && next.layer == c.layer {
		return c, err
	}
	next.rebuildPolicy()
	return next, err
}

// extend verifies and appends the documents up to a head, one version at a time.
func (c *chain) extend(ctx context.Context, to chainHead, from evidenceSource) error {
	for c.last().Version < to.Version {
		next := c.lightClient.Clone()
		err := next.Follow(ctx, from, c.last().Version+1)
		switch {
		case errors.Is(err, entry.ErrRestart):
			return unprovenError("%w. A new invitation code has that digest: ask an operator for one, then run "+
				"`bizra up --team CODE`, or give it to the container", err)
		case errors.Is(err, certificate.ErrAdoption), errors.Is(err, wire.ErrNotFound):
			return unprovenError("%w", err)
		case err != nil:
			return err
		}

		if err := c.adoptDocuments(next); err != nil {
			return err
		}
	}

	if hexOf(c.last().Digest()) != to.Digest {
		return unprovenError("version %d of the federation document on the node is not a successor of version %d",
			to.Version, c.last().Version)
	}
	return nil
}

// adoptDocuments activates the documents that a light client has verified, and keeps their adoptions as evidence. It
// fails if the latest one does not include the chain's region.
func (c *chain) adoptDocuments(light *certificate.Client) error {
	if _, found := light.Latest().Region(c.region); !found {
		return unprovenError("version %d of the federation document does not include region %s",
			light.Latest().Version, c.region)
	}

	for _, document := range light.Documents()[1:] {
		if name := adoptionFile(document.Version); c.files[name] == nil {
			c.files[name] = document.Adoption().AppendCanonical(nil)
		}
	}
	c.lightClient = light
	return nil
}

// followRestored returns the chain that leads to a head if the region was restored from an older backup, or else nil.
func (c *chain) followRestored(ctx context.Context, to chainHead, from evidenceSource) *chain {
	if onlyLags := c.index(to.Digest) >= 0; onlyLags {
		return nil
	}

	restored := c.lightClient.FollowRestoredChain(ctx, from, to.Version)
	if restored == nil || hexOf(restored.Latest().Digest()) != to.Digest {
		return nil
	}

	other := &chain{region: c.region, files: map[string][]byte{}}
	if other.adoptDocuments(restored) != nil {
		return nil
	}
	return other
}

// adoptLayer replaces the region's layer with the one in proof, if that is later and signed by the region's operators.
// known is the latest document that this machine had before the current update.
func (c *chain) adoptLayer(ctx context.Context, proof []byte, known certificate.Document, from evidenceSource) error {
	const advice = "if the region was restored, an operator must reapply its rules"
	if len(proof) == 0 {
		if c.layer != nil {
			return unprovenError("the node does not have the region's rules: %s", advice)
		}
		return nil
	}

	layer, err := entry.ParseRegionRules(proof, c.region)
	switch {
	case err != nil:
		return unprovenError("invalid region rules: %w", err)
	case layer.ID() == c.layer.ID():
		return nil
	case c.layer != nil && !c.isLater(layer, c.layer):
		return unprovenError("the node has an older version of the region's rules: %s", advice)
	}

	operators, err := c.signingDocument(ctx, layer, known, from)
	if err != nil {
		return err
	}
	if err := operators.CheckOperators(c.region, layer.Proof, nil); err != nil {
		return unprovenError("invalid region rules: %w", err)
	}
	c.layer = layer
	return nil
}

// isLater reports whether layer comes after than in the region's order: by document, and then by timestamp.
func (c *chain) isLater(layer, than *entry.RegionRules) bool {
	byDocument := cmp.Compare(c.index(hexOf(layer.Document)), c.index(hexOf(than.Document)))
	byTime := cmp.Compare(layer.Proof.TimestampMicros(), than.Proof.TimestampMicros())
	return cmp.Or(byDocument, byTime) > 0
}

// signingDocument returns the federation document whose operators must have signed a layer.
func (c *chain) signingDocument(
	ctx context.Context, layer *entry.RegionRules, known certificate.Document, from evidenceSource,
) (*federation.Document, error) {
	named := c.index(hexOf(layer.Document))

	// A removed operator could name a document from before the removal, so require the operators of the known one. A
	// first layer is exempt, because it can only tighten the rules.
	if c.layer != nil && named < c.index(hexOf(known.Digest())) {
		return known.Federation(), nil
	}
	if named >= 0 {
		return c.lightClient.Documents()[named].Federation(), nil
	}

	// The layer is older than the trust root, and former operators may have signed it. Walk backward: each document
	// contains the digest of its predecessor.
	document := c.first().Federation()
	for document.CheckOperators(c.region, layer.Proof, nil) != nil {
		// No earlier document can apply. The caller repeats the check, and rejects the layer.
		if document.Version == 1 || document.Digest() == layer.Document {
			break
		}

		previous := document.Previous
		text, err := from.DocumentText(ctx, hexOf(previous))
		if err != nil && !errors.Is(err, wire.ErrNotFound) {
			return nil, err
		}
		if document, err = federation.Parse(text); err != nil || document.Digest() != previous {
			return nil, unprovenError("the node does not have federation document %x", previous)
		}
		c.files[documentFile(hexOf(previous))] = document.Canonical()
	}
	return document, nil
}
