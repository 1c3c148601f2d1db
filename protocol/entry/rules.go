package entry

import (
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// RegionRules is a region's own layer of rules, together with the region.rules proof that activated it.
type RegionRules struct {
	*constitution.Layer
	Proof    *pci.Envelope
	Document [32]byte // digest of the then-active federation document, which lists the operators
	Previous string   // digest of the proof that this one replaced, or ""
}

// ParseRegionRules parses a region.rules proof, which sets the rules that a region adds to the federation's, and
// verifies the sender's signature. Use [federation.Document.CheckOperators] to check that the sender is authorized.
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

// RegionRulesIn returns the region's own rules in a decoded region.rules proof. Unlike [ParseRegionRules], it does not
// verify the signature.
func RegionRulesIn(env *pci.Envelope, region string) (*RegionRules, error) {
	if env.Payload.Action != action.RegionRules {
		return nil, fmt.Errorf("the proof's action is %s, not %s", action.Clip(env.Payload.Action), action.RegionRules)
	}

	read := func(_ string, data *pci.Object) *RegionRules { return ReadRegionRules(data) }
	rules, err := readStandalone(env, region, read)
	if err != nil {
		return nil, err
	}

	rules.Proof = env
	return rules, nil
}

// ID returns the proof's digest in hexadecimal, or "" if r is nil. The next change references it in data.previous.
func (r *RegionRules) ID() string {
	if r == nil {
		return ""
	}
	digest := r.Proof.Digest()
	return hex.EncodeToString(digest[:])
}

// ReadRegionRules reads the payload.data of region.rules: the rules that a region adds to the federation's ("layer"),
// and the digests of the proof that they replace and of the active federation document. It leaves Proof nil. It reports
// errors with [pci.Object.Failf].
func ReadRegionRules(data *pci.Object) *RegionRules {
	rules := &RegionRules{Previous: data.Text("previous", 64)}
	if !pci.DecodeHex(rules.Document[:], data.Text("document", 64)) {
		data.Failf("data.document must be the digest of the active federation document")
	}

	value, _ := data.Any("layer")
	layer, err := constitution.ParseCanonicalLayer(value, effect.RegionLayer)
	if err != nil {
		data.Failf("data.layer: %.400v", err)
	}
	rules.Layer = layer
	return rules
}
