package settings

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// A machine that has joined a team believes neither a voter nor its own files about the rules. It begins with the
// document of its invitation, and takes a later document or a region's layer only with the signatures that put it in
// force. So operators can also loosen a rule, and nobody else can.

// origin is what a machine has trusted when it joined a region.
type origin struct {
	Region   string          `json:"region"`
	Document json.RawMessage `json:"document"`
}

// head is somebody's claim about the rules in force.
type head struct {
	Version     int64  `json:"document_version"`
	Digest      string `json:"document_digest"`
	RegionRules []byte `json:"region_rules,omitempty"` // a proof
}

// evidence supplies the texts that prove a head. It is a region or a [chainFolder], and may lie.
type evidence interface {
	AdoptionText(ctx context.Context, version int64) ([]byte, error)
	DocumentText(ctx context.Context, digest string) ([]byte, error)
}

// errUnproven indicates a head that is forged, or older than a known one.
var errUnproven = errors.New("this machine keeps the rules that it has verified")

func unproven(format string, args ...any) error {
	return fmt.Errorf("%w: %w", errUnproven, fmt.Errorf(format, args...))
}

// chain has the verified documents since an origin, and the newest verified layer of the region. Once it is shared, it
// does not change.
type chain struct {
	region string
	links  []link            // the first is the origin
	layer  *fsm.RegionRules  // may be nil
	texts  map[string][]byte // the evidence, by the names of its files
	policy *Policy
}

type link struct {
	*federation.Document

	digest   string
	recovery *pci.Envelope // the newest proof of region.recover up to this document; may be nil
}

func newChain(from *origin) (*chain, error) {
	document, err := federation.Parse(from.Document)
	if err != nil {
		return nil, fmt.Errorf("read the document of region %.63q: %w", from.Region, err)
	}

	first := link{Document: document, digest: hexOf(document.Digest())}
	begun := &chain{region: from.Region, links: []link{first}, texts: map[string][]byte{}}
	begun.setPolicy()
	return begun, nil
}

func hexOf(digest [32]byte) string { return fmt.Sprintf("%x", digest) }

func (c *chain) last() link { return c.links[len(c.links)-1] }

// index returns the position of a document in the chain, or -1.
func (c *chain) index(digest string) int {
	return slices.IndexFunc(c.links, func(l link) bool { return l.digest == digest })
}

func (c *chain) head() head {
	newest := head{Version: c.last().Version, Digest: c.last().digest}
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
	c.policy = regionPolicy(c.region, c.last().digest, &c.last().Constitution, own)
}

// follow returns the chain that leads to a head. With an error, it returns as much as it could verify, and never less
// than c. The error matches errUnproven unless the evidence did not answer.
func (c *chain) follow(ctx context.Context, to head, from evidence) (*chain, error) {
	next := &chain{region: c.region, links: slices.Clone(c.links), layer: c.layer, texts: maps.Clone(c.texts)}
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

	if next.last().digest == c.last().digest && next.layer == c.layer {
		return c, err
	}
	next.setPolicy()
	return next, err
}

// extend appends the documents up to a head.
func (c *chain) extend(ctx context.Context, to head, from evidence) error {
	for c.last().Version < to.Version {
		version := c.last().Version + 1
		text, err := from.AdoptionText(ctx, version)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		if err == nil {
			err = c.adopt(text)
		}
		if err != nil {
			return unproven("version %d of the federation document: %w", version, err)
		}
	}

	if c.last().digest != to.Digest {
		return unproven("the node's version %d of the federation document does not follow version %d",
			to.Version, c.last().Version)
	}
	return nil
}

// adopt verifies the text of an adoption, and appends its document.
func (c *chain) adopt(text []byte) error {
	value, err := pci.Parse(text, pci.Limits{BytesMax: 2 * federation.DocumentBytesMax, DepthMax: 2 * pci.DepthMax})
	if err != nil {
		return err
	}
	adoption := fsm.ReadAdoption(pci.ReadObject(value))
	document, err := adoption.Check(c.last().Document)
	if err != nil {
		return err
	}
	if _, found := document.Region(c.region); !found {
		return fmt.Errorf("it has no region %s", c.region)
	}

	next := link{Document: document, digest: hexOf(document.Digest()), recovery: c.last().recovery}
	if adoption.Proof != nil && adoption.Proof.Payload.Action == action.RegionRecover {
		next.recovery = adoption.Proof
	}
	c.links = append(c.links, next)
	c.texts[adoptionFile(document.Version)] = adoption.AppendCanonical(nil)
	return nil
}

// afterRestore returns the other chain of a region that was restored from an older backup, or nil. Its recovery must be
// the newest one, and the operators of c must have signed it. Otherwise a removed operator could branch off.
func (c *chain) afterRestore(ctx context.Context, to head, from evidence) *chain {
	if onlyLags := c.index(to.Digest) >= 0; onlyLags {
		return nil
	}

	other := &chain{region: c.region, links: []link{c.links[0]}, texts: map[string][]byte{}}
	if other.extend(ctx, to, from) != nil || other.last().recovery == nil {
		return nil
	}

	recovery := other.last().recovery
	known := c.last().recovery
	isNewest := known == nil || recovery.TimestampMicros() > known.TimestampMicros()
	if !isNewest || len(c.last().Regions) > 1 || c.last().CheckOperators(c.region, recovery, nil) != nil {
		return nil
	}
	return other
}

// takeLayer replaces the region's layer by a later one. known is the newest document that this machine had before.
func (c *chain) takeLayer(ctx context.Context, proof []byte, known link, from evidence) error {
	const advice = "if the region was restored, an operator must apply its rules again"
	if len(proof) == 0 {
		if c.layer != nil {
			return unproven("the node lacks the region's rules: %s", advice)
		}
		return nil
	}

	layer, err := fsm.ParseRegionRules(proof, c.region)
	switch {
	case err != nil:
		return unproven("the region's rules: %w", err)
	case layer.ID() == c.layer.ID():
		return nil
	case c.layer != nil && !c.isLater(layer, c.layer):
		return unproven("the node has older rules of the region: %s", advice)
	}

	operators, err := c.operatorsFor(ctx, layer, known, from)
	if err != nil {
		return err
	}
	if err := operators.CheckOperators(c.region, layer.Proof, nil); err != nil {
		return unproven("the region's rules: %w", err)
	}
	c.layer = layer
	return nil
}

// isLater orders two layers as the region does: by their documents, and then by their times.
func (c *chain) isLater(layer, than *fsm.RegionRules) bool {
	byDocument := cmp.Compare(c.index(hexOf(layer.Document)), c.index(hexOf(than.Document)))
	byTime := cmp.Compare(layer.Proof.TimestampMicros(), than.Proof.TimestampMicros())
	return cmp.Or(byDocument, byTime) > 0
}

// operatorsFor returns the document whose operators must have signed a layer.
func (c *chain) operatorsFor(
	ctx context.Context, layer *fsm.RegionRules, known link, from evidence,
) (*federation.Document, error) {
	named := c.index(hexOf(layer.Document))

	// An operator whose removal is known could name a document from before that. A first layer can only tighten.
	if c.layer != nil && named < c.index(known.digest) {
		return known.Document, nil
	}
	if named >= 0 {
		return c.links[named].Document, nil
	}

	// The layer is older than the origin, and may be the work of former operators. Each document vouches for the one
	// before it.
	document := c.links[0].Document
	for document.CheckOperators(c.region, layer.Proof, nil) != nil {
		if document.Version == 1 || document.Digest() == layer.Document {
			break
		}

		previous := document.Previous
		text, err := from.DocumentText(ctx, hexOf(previous))
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
		if document, err = federation.Parse(text); err != nil || document.Digest() != previous {
			return nil, unproven("the node lacks the federation document %x", previous)
		}
		c.texts[documentFile(hexOf(previous))] = document.Canonical()
	}
	return document, nil
}
