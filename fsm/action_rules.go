package fsm

import (
	"encoding/hex"
	"fmt"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// A region's operators change its own layer of rules alone, because a layer can only tighten. Other regions execute
// the change like any entry. The policy hash does not cover the layer: the region applies it whatever a proof says.

// RegionRules is a region's own layer, with the proof of region.rules that put it in force.
type RegionRules struct {
	*constitution.Layer
	Proof    *pci.Envelope
	Document [32]byte // digest of the federation document that was in force; it names the operators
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
	return regionRulesIn(env, region)
}

// regionRulesIn is [ParseRegionRules] for a decoded proof. It verifies no signature.
func regionRulesIn(env *pci.Envelope, region string) (*RegionRules, error) {
	if env.Payload.Action != action.RegionRules {
		return nil, fmt.Errorf("the proof is one of %s, not of %s", clip(env.Payload.Action), action.RegionRules)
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

// replaceRegionRules applies region.rules. The layer counts from the next entry on.
func (m *Machine) replaceRegionRules(eval *evaluation) error {
	next := eval.act.rules
	was := m.policy.region
	if next.Document != m.head.DocumentDigest || next.Previous != was.ID() {
		return refuse(pci.RejectStateMismatch, reasonRulesChanged)
	}

	// An agent's machine sees only the newest proof, and orders two of them by their document and then by their time.
	// A counter would go back with a restore.
	if was != nil && was.Document == next.Document && eval.env.TimestampMicros() <= was.Proof.TimestampMicros() {
		return refuse(pci.RejectStateMismatch, reasonRulesOlder)
	}

	if err := save(m.enc, m.scratch, stateKeyOf(stateRegionRules, ""), eval.env.Canonical()); err != nil {
		return err
	}
	return m.loadPolicy() // no gate follows that could deny the proof
}

// loadPolicy puts the rules of the document in force together with those of the region.
func (m *Machine) loadPolicy() error {
	policy := &documentInForce{
		digest:     m.doc.Digest(),
		doc:        m.doc,
		policyHash: m.limits.PolicyHash,
	}

	var layer *constitution.Layer
	var proof []byte
	found, err := load(m.enc, m.scratch, stateKeyOf(stateRegionRules, ""), &proof)
	if err != nil {
		return err
	}
	if found {
		env, err := pci.Inspect(proof)
		if err == nil {
			policy.region, err = regionRulesIn(env, m.cfg.Region)
		}
		if err != nil {
			return fmt.Errorf("%w: read the region's rules: %v", ErrStop, err) //nolint:errorlint // it is no denial
		}
		layer = policy.region.Layer
	}

	policy.applied = m.constitution.Policy(layer)
	m.policy = policy
	m.inForce.Store(policy)
	return nil
}

// RegionRules returns the region's own layer, or nil if it has never had one. The caller must not change it.
func (v *View) RegionRules() *RegionRules {
	if v.doc == nil {
		return nil
	}
	return v.doc.region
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

func (a *parsedAction) readRegionRules(data *pci.Object) { a.rules = ReadRegionRules(data) }
