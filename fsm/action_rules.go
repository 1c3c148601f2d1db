package fsm

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
)

// A region's operators can change its layer of rules without the other regions' approval, because a layer can only add
// restrictions. Other regions replay the change like any entry. The policy hash does not cover the layer: the region
// applies it regardless of what a proof references.

// replaceRegionRules is the handler of region.rules, which replaces the rules that this region adds to the federation's
// policy. They apply from the next entry on. The proof must reference the active federation document and the rules that
// it replaces.
func (m *Machine) replaceRegionRules(eval *evaluation) error {
	next := eval.act.rules
	old := m.policy.regionRules
	if next.Document != m.head.DocumentDigest || next.Previous != old.ID() {
		return module.Deny(pci.RejectStateMismatch, reasonRulesChanged)
	}

	// An agent's machine receives only the latest region.rules proof, and tells whether it is newer than its own by
	// federation document and then by timestamp. Timestamps must therefore increase. A counter would not work, because
	// restoring a backup would set it back.
	if old != nil && old.Document == next.Document && eval.env.TimestampMicros() <= old.Proof.TimestampMicros() {
		return module.Deny(pci.RejectStateMismatch, reasonRulesOlder)
	}

	if err := kv.Save(m.actionTxn, stateRegionRules.Key(""), eval.env.Canonical()); err != nil {
		return err
	}
	return m.loadPolicy() // this cannot be rolled back, but no later gate can deny the proof
}

// loadPolicy combines the constitution (the federation's rules) with the region's own layer of rules, and publishes the
// result as the active policy. The layer is stored as the operator's signed proof that set it.
func (m *Machine) loadPolicy() error {
	policy := &activeDocument{digest: m.doc.Digest(), doc: m.doc}

	var layer *constitution.Layer
	var proof []byte
	found, err := kv.Load(m.actionTxn, stateRegionRules.Key(""), &proof)
	if err != nil {
		return err
	}
	if found {
		env, err := pci.Inspect(proof)
		if err == nil {
			policy.regionRules, err = entry.RegionRulesIn(env, m.cfg.Region)
		}
		if err != nil {
			return fmt.Errorf("%w: read the region's rules: %v", ErrStop, err) //nolint:errorlint // it is no denial
		}
		layer = policy.regionRules.Layer
	}

	policy.effective = m.constitution.Policy(layer)
	m.policy = policy
	m.activeDoc.Store(policy)
	return nil
}

// RegionRules returns the rules that the region adds to the federation's policy, or nil if it has never had any. The
// caller must not change them.
func (v *View) RegionRules() *entry.RegionRules {
	if v.doc == nil {
		return nil
	}
	return v.doc.regionRules
}

func (a *parsedAction) readRegionRules(data *pci.Object) { a.rules = entry.ReadRegionRules(data) }
