package entry_test

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

func TestParseRegionRules_RejectsForgedSignature(t *testing.T) {
	fed := fsmtest.New(1, 1)
	layer, err := constitution.ParseLayer([]byte("rules: []"), effect.RegionLayer, nil)
	check.NoError(t, err)
	value, err := pci.Parse(layer.Canonical(), pci.Limits{})
	check.NoError(t, err)
	proof := fed.Operator("a", nowMillis).Sign(action.RegionRules, map[string]any{
		"region": "a", "layer": value, "document": fmt.Sprintf("%x", fed.Document.Digest()), "previous": "",
	}, "")

	_, err = entry.ParseRegionRules(proof.Canonical(), "a")
	check.NoError(t, err)

	rules, err := entry.ParseRegionRules(fsmtest.ForgeProof(proof).Canonical(), "a")
	if rules != nil || pci.CodeOf(err) != pci.RejectSignature {
		t.Errorf("ParseRegionRules with a forged signature = %v, %v; want RejectSignature", rules, err)
	}
}
