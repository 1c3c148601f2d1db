package fsm_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
)

// layerData returns payload.data of region.rules, for rules in YAML that replace those in force.
func (r *rig) layerData(rules string) map[string]any {
	r.t.Helper()
	layer, err := constitution.ParseLayer([]byte("rules:\n"+rules), effect.RegionLayer, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	value, err := pci.Parse(layer.Canonical(), pci.Limits{})
	if err != nil {
		r.t.Fatal(err)
	}

	document := fmt.Sprintf("%x", r.fed.Document.Digest())
	return inMarket("layer", value, "document", document, "previous", r.view().RegionRules().ID())
}

func (h *gatehouse) setsRules(rules string, signers ...string) *pci.Envelope {
	h.now++
	return h.operates(action.RegionRules, h.layerData(rules), signers...)
}

const noMail = "- {name: mail, deny: {tool: mail}}"

func TestARegionsLayerOnlyTightens(t *testing.T) {
	h := newGatehouse(t, withLayer(noMail))
	h.replicas("one")

	h.accepted(h.setsRules("- {name: mail, deny: {tool: fax}}"))
	h.open() // a restart keeps the layer
	for tool, want := range map[string]string{"mail": "mail", "fax": "region/mail"} {
		if got := h.refuses(h.calls("one", tool), ruleDenies); got.Ruling.Rule != want {
			t.Errorf("%s was denied by %q, want %q", tool, got.Ruling.Rule, want)
		}
	}

	h.accepted(h.setsRules("  []"))
	h.accepted(h.calls("one", "fax"))
}

func TestAChangeOfALayerNamesWhatItReplaces(t *testing.T) {
	h := newGatehouse(t)
	heldBack := h.setsRules("  []")
	h.accepted(h.setsRules(noMail))

	h.refuses(heldBack, "rules-changed")
	h.refuses(h.operates(action.RegionRules, h.layerData("  []")), "rules-not-newer")
}

func TestALayerNeedsEnoughOperators(t *testing.T) {
	h := newGatehouse(t, fsmtest.TwoOperators)

	if alone := h.submit(h.setsRules(noMail))[0]; alone.Accepted() || h.view().RegionRules() != nil {
		t.Error("one operator has changed the layer, want two")
	}
	h.accepted(h.setsRules(noMail, firstOperator, "a-bob"))
}

func TestAChangedLimitKeepsItsCount(t *testing.T) {
	h := newGatehouse(t)
	h.replicas("one")
	h.accepted(h.setsRules(refundsLimit))
	h.accepted(h.refunds("one", 500))

	h.accepted(h.setsRules(strings.Replace(refundsLimit, "500", "600", 1)))
	h.refuses(h.refunds("one", 101), ruleDenies)
	h.accepted(h.refunds("one", 100))
}
