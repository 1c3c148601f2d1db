package status

import (
	"errors"
	"sync"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// policyAge caches [isPolicyOutdated] for one federation document, because that may parse all earlier ones.
type policyAge struct {
	mu         sync.Mutex
	document   [32]byte
	isOutdated bool
}

func (rp *Reporter) addPolicyStatus(status *wire.DocumentStatus, doc *federation.Document) error {
	age := &rp.policyAge
	age.mu.Lock()
	defer age.mu.Unlock()

	return rp.readIfOpen(func(v *fsm.View) error {
		if age.document != doc.Digest() {
			isOutdated, err := isPolicyOutdated(v, doc)
			if err != nil {
				return err
			}
			age.document = doc.Digest()
			age.isOutdated = isOutdated
		}

		status.PolicyOutdated = age.isOutdated
		return nil
	})
}

// isPolicyOutdated reports whether neither a document nor any before it has the label of [constitution.UndeclaredRule].
func isPolicyOutdated(v *fsm.View, doc *federation.Document) (bool, error) {
	// In both cases, every guard that the region has applies the rule by itself. A workstation without a passphrase
	// also has no operator who could adopt it.
	isDefaultWorkstation := doc.Regions[0].SingleOwner && constitution.IsFirstDefault(doc.PolicyHash())
	if isDefaultWorkstation || len(doc.Constitution.Rules) == 0 {
		return false, nil
	}

	for !doc.Constitution.HasUndeclaredLabel() {
		text, err := v.Documents().Text(doc.Previous)
		if errors.Is(err, fsm.ErrNotFound) {
			return true, nil
		}
		if err == nil {
			doc, err = federation.Parse(text)
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

// checkPolicy finds a constitution that lacks a default rule only because of its age.
func (d *diagnosis) checkPolicy() {
	if d.Document.PolicyOutdated {
		d.add("policy-outdated", wire.SeverityNotice,
			"The constitution lacks the default rule "+constitution.UndeclaredRule,
			"The region allows tools that nobody has declared, even if they pay or delete.",
			"Run `bizra constitution upgrade` to add the rule. To go without it, apply a policy that omits it.")
	}
}
