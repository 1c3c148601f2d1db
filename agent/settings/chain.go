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

// origin is what a machine has trusted when it joined a region.
type origin struct {
	Region   string          `json:"region"`
	Document json.RawMessage `json:"document"`
}

// head is somebody's claim about the active rules.
type head struct {
	Version     int64  `json:"document_version"`
	Digest      string `json:"document_digest"`
	RegionRules []byte `json:"region_rules,omitempty"` // a proof
}

// evidence supplies the texts that prove a head. It is a region or a [chainFolder], and may lie.
type evidence interface {
	certificate.Source
	DocumentText(ctx context.Context, digest string) ([]byte, error)
}

// errUnproven indicates a head that is forged, or older than a known one.
var errUnproven = errors.New("this machine will keep using its last verified rules")

func unproven(format string, args ...any) error {
	return fmt.Errorf("%w: %w", errUnproven, fmt.Errorf(format, args...))
}

// chain has the verified documents since an origin, and the newest verified layer of the region. Once it is shared, it
// does not change.
type chain struct {
	region string
	light  *certificate.Client // its given document is the origin's
	layer  *entry.RegionRules  // may be nil
	texts  map[string][]byte   // the evidence, by the names of its files
	policy *Policy
}

func newChain(from *origin) (*chain, error) {
	document, err := federation.Parse(from.Document)
	if err != nil {
		return nil, fmt.Errorf("failed to read the federation document from region %.63q: %w", from.Region, err)
	}

	begun := &chain{region: from.Region, light: certificate.NewClient(document), texts: map[string][]byte{}}
	begun.setPolicy()
	return begun, nil
}

func hexOf(digest [32]byte) string { return fmt.Sprintf("%x", digest) }

func (c *chain) first() certificate.Document { return c.light.Documents()[0] }
func (c *chain) last() certificate.Document  { return c.light.Latest() }

// index returns the position of a document in the chain, or -1.
func (c *chain) index(digest string) int {
	hasDigest := func(d certificate.Document) bool { return hexOf(d.Digest()) == digest }
	return slices.IndexFunc(c.light.Documents(), hasDigest)
}

func (c *chain) head() head {
	newest := head{Version: c.last().Version, Digest: hexOf(c.last().Digest())}
	if c.layer != nil {
		newest.RegionRules = c.layer.Proof.Canonical()
	}
	return newest
}

func (c *chain) setPolicy() {
	var own *constitution.Layer
	if c.layer != nil {
		own = c.layer.Layer
	}
	c.policy = regionPolicy(c.region, hexOf(c.last().Digest()), &c.last().Constitution, own)
}

// follow returns the chain that leads to a head. With an error, it returns as much as it could verify, and never less
// than c. The error matches errUnproven unless the evidence did not answer.
func (c *chain) follow(ctx context.Context, to head, from evidence) (*chain, error) {
	next := &chain{region: c.region, light: c.light, layer: c.layer, texts: maps.Clone(c.texts)}
	err := next.extend(ctx, to, from)
	if errors.Is(err, errUnproven) {
		if restored := next.afterRestore(ctx, to, from); restored != nil {
			next = restored
			err = nil
		}
	}

	// A voter that lags behind the invitation may still have the region's layer.
	if err == nil || errors.Is(err, errUnproven) {
		err = cmp.Or(err, next.takeLayer(ctx, to.RegionRules, c.last(), from))
	}

	if next.last().Digest() == c.last().Digest() && next.layer == c.layer {
		return c, err
	}
	next.setPolicy()
	return next, err
}

// extend appends the documents up to a head.
func (c *chain) extend(ctx context.Context, to head, from evidence) error {
	for c.last().Version < to.Version {
		next := c.light.Clone()
		err := next.Follow(ctx, from, c.last().Version+1)
		switch {
		case errors.Is(err, entry.ErrRestart):
			return unproven("%w. A new invitation code has that digest: ask an operator for one, then run "+
				"`bizra up --team CODE`, or give it to the container", err)
		case errors.Is(err, certificate.ErrAdoption), errors.Is(err, wire.ErrNotFound):
			return unproven("%w", err)
		case err != nil:
			return err
		}

		if err := c.take(next); err != nil {
			return err
		}
	}

	if hexOf(c.last().Digest()) != to.Digest {
		return unproven("version %d of the federation document on the node is not a successor of version %d",
			to.Version, c.last().Version)
	}
	return nil
}

// take activates the documents that a light client has verified, and stores their adoptions.
func (c *chain) take(light *certificate.Client) error {
	if _, found := light.Latest().Region(c.region); !found {
		return unproven("version %d of the federation document does not include region %s",
			light.Latest().Version, c.region)
	}

	for _, document := range light.Documents()[1:] {
		if name := adoptionFile(document.Version); c.texts[name] == nil {
			c.texts[name] = document.Adoption().AppendCanonical(nil)
		}
	}
	c.light = light
	return nil
}

// afterRestore returns the new chain of documents if the region was restored from an older backup, or else nil.
func (c *chain) afterRestore(ctx context.Context, to head, from evidence) *chain {
	if onlyLags := c.index(to.Digest) >= 0; onlyLags {
		return nil
	}

	restored := c.light.FollowRestoredChain(ctx, from, to.Version)
	if restored == nil || hexOf(restored.Latest().Digest()) != to.Digest {
		return nil
	}

	other := &chain{region: c.region, texts: map[string][]byte{}}
	if other.take(restored) != nil {
		return nil
	}
	return other
}

// takeLayer replaces the region's layer by a later one. known is the newest document that this machine had before.
func (c *chain) takeLayer(ctx context.Context, proof []byte, known certificate.Document, from evidence) error {
	const advice = "if the region was restored, an operator must reapply its rules"
	if len(proof) == 0 {
		if c.layer != nil {
			return unproven("the node does not have the region's rules: %s", advice)
		}
		return nil
	}

	layer, err := entry.ParseRegionRules(proof, c.region)
	switch {
	case err != nil:
		return unproven("invalid region rules: %w", err)
	case layer.ID() == c.layer.ID():
		return nil
	case c.layer != nil && !c.isLater(layer, c.layer):
		return unproven("the node has an older version of the region's rules: %s", advice)
	}

	operators, err := c.operatorsFor(ctx, layer, known, from)
	if err != nil {
		return err
	}
	if err := operators.CheckOperators(c.region, layer.Proof, nil); err != nil {
		return unproven("invalid region rules: %w", err)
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

// operatorsFor returns the document whose operators must have signed a layer.
func (c *chain) operatorsFor(
	ctx context.Context, layer *entry.RegionRules, known certificate.Document, from evidence,
) (*federation.Document, error) {
	named := c.index(hexOf(layer.Document))

	// An operator whose removal is known could name a document from before that. A first layer can only tighten.
	if c.layer != nil && named < c.index(hexOf(known.Digest())) {
		return known.Federation(), nil
	}
	if named >= 0 {
		return c.light.Documents()[named].Federation(), nil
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
			return nil, unproven("the node does not have federation document %x", previous)
		}
		c.texts[documentFile(hexOf(previous))] = document.Canonical()
	}
	return document, nil
}
