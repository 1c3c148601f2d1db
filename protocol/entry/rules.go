package entry

import (
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// RegionRules is a region's own layer, with the proof of region.rules that activated it.
type RegionRules struct {
	*constitution.Layer
	Proof    *pci.Envelope
	Document [32]byte // digest of the federation document that was active; it names the operators
	Previous string   // digest of the proof that this one replaced, or ""
}

// ParseRegionRules reads a proof of region.rules for a region, and verifies its sender's signature. Who may send one
// is for [federation.Document.CheckOperators] to say.
func ParseRegionRules(proof []byte, region string) (*RegionRules, error) {
	env, err := pci.Decode(proof)
	if err != nil {
		return nil, err
	}
	if err := env.Verify(); err != nil {
		return nil, err
	}
	return RegionRulesIn(env, region)
}

// RegionRulesIn is [ParseRegionRules] for a decoded proof. It verifies no signature.
func RegionRulesIn(env *pci.Envelope, region string) (*RegionRules, error) {
	if env.Payload.Action != action.RegionRules {
		return nil, fmt.Errorf("the proof is one of %s, not of %s", action.Clip(env.Payload.Action), action.RegionRules)
	}

	read := func(_ string, data *pci.Object) *RegionRules { return ReadRegionRules(data) }
	rules, err := readStandalone(env, region, read)
	if err != nil {
		return nil, err
	}

	rules.Proof = env
	return rules, nil
}

// ID returns the digest of the proof in hexadecimal, or "" for nil. The next change names it in data.previous.
func (r *RegionRules) ID() string {
	if r == nil {
		return ""
	}
	digest := r.Proof.Digest()
	return hex.EncodeToString(digest[:])
}

// ReadRegionRules reads payload.data of region.rules, and leaves Proof nil. It reports mistakes with
// [pci.Object.Failf].
func ReadRegionRules(data *pci.Object) *RegionRules {
	rules := &RegionRules{Previous: data.Text("previous", 64)}
	if !pci.DecodeHex(rules.Document[:], data.Text("document", 64)) {
		data.Failf("data.document must be the digest of the federation document in force")
	}

	value, _ := data.Any("layer")
	layer, err := constitution.ParseCanonicalLayer(value, effect.RegionLayer)
	if err != nil {
		data.Failf("data.layer: %.400v", err)
	}
	rules.Layer = layer
	return rules
}
