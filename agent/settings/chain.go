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

// A machine that has joined a team believes neither a voter nor its own files about the rules. It begins with the
// document of its invitation, and takes a later document or a region's layer only with the signatures that activated
// it. So operators can also loosen a rule, and nobody else can.

// trustRoot is what a machine has trusted when it joined a region.
type trustRoot struct {
	Region   string          `json:"region"`
	Document json.RawMessage `json:"document"`
}

// chainHead is somebody's claim about the active rules.
type chainHead struct {
	Version     int64  `json:"document_version"`
	Digest      string `json:"document_digest"`
	RegionRules []byte `json:"region_rules,omitempty"` // a proof
}

// evidenceSource supplies the texts that prove a head. It is a region or a [chainDir], and may lie.
type evidenceSource interface {
	certificate.Source
	DocumentText(ctx context.Context, digest string) ([]byte, error)
}

// errUnproven indicates a head that is forged, or older than a known one.
var errUnproven = errors.New("this machine will keep using its last verified rules")

func unprovenError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", errUnproven, fmt.Errorf(format, args...))
}

// chain has the verified documents since an origin, and the newest verified layer of the region. Once it is shared, it
// does not change.
type chain struct {
	region      string
	lightClient *certificate.Client // its given document is the origin's
	layer       *entry.RegionRules  // may be nil
	files       map[string][]byte   // the evidence, by the names of its files
	policy      *Policy
}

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

func (c *chain) head() chainHead {
	latest := chainHead{Version: c.last().Version, Digest: hexOf(c.last().Digest())}
	if c.layer != nil {
		latest.RegionRules = c.layer.Proof.Canonical()
	}
	return latest
}

func (c *chain) rebuildPolicy() {
	var regionLayer *constitution.Layer
	if c.layer != nil {
		regionLayer = c.layer.Layer
	}
	c.policy = regionPolicy(c.region, hexOf(c.last().Digest()), &c.last().Constitution, regionLayer)
}

// follow returns the chain that leads to a head. With an error, it returns as much as it could verify, and never less
// than c. The error matches errUnproven unless the evidence did not answer.
func (c *chain) follow(ctx context.Context, to chainHead, from evidenceSource) (*chain, error) {
	next := &chain{region: c.region, lightClient: c.lightClient, layer: c.layer, files: maps.Clone(c.files)}
	err := next.extend(ctx, to, from)
	if errors.Is(err, errUnproven) {
		if restored := next.followRestored(ctx, to, from); restored != nil {
			next = restored
			err = nil
		}
	}

	// A voter that lags behind the invitation may still have the region's layer.
	if err == nil || errors.Is(err, errUnproven) {
		err = cmp.Or(err, next.adoptLayer(ctx, to.RegionRules, c.last(), from))
	}

	if next.last().Digest() == c.last().Digest() && next.layer == c.layer {
		return c, err
	}
	next.rebuildPolicy()
	return next, err
}

// extend appends the documents up to a head.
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

// adoptDocuments activates the documents that a light client has verified, and stores their adoptions.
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

// followRestored returns the new chain of documents if the region was restored from an older backup, or else nil.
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

// adoptLayer replaces the region's layer by a later one. known is the newest document that this machine had before.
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

// isLater orders two layers as the region does: by their documents, and then by their times.
func (c *chain) isLater(layer, than *entry.RegionRules) bool {
	byDocument := cmp.Compare(c.index(hexOf(layer.Document)), c.index(hexOf(than.Document)))
	byTime := cmp.Compare(layer.Proof.TimestampMicros(), than.Proof.TimestampMicros())
	return cmp.Or(byDocument, byTime) > 0
}

// signingDocument returns the document whose operators must have signed a layer.
func (c *chain) signingDocument(
	ctx context.Context, layer *entry.RegionRules, known certificate.Document, from evidenceSource,
) (*federation.Document, error) {
	named := c.index(hexOf(layer.Document))

	// An operator whose removal is known could name a document from before that. A first layer can only tighten.
	if c.layer != nil && named < c.index(hexOf(known.Digest())) {
		return known.Federation(), nil
	}
	if named >= 0 {
		return c.lightClient.Documents()[named].Federation(), nil
	}

	// The layer is older than the origin, and may be the work of former operators. Each document vouches for the one
	// before it.
	document := c.first().Federation()
	for document.CheckOperators(c.region, layer.Proof, nil) != nil {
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
