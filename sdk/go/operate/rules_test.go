package operate

import (
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRegionRules_RejectForgedSignature(t *testing.T) {
	fed := fsmtest.New(1, 1)
	layer := check.Must(constitution.ParseLayer([]byte("version: 1\nrules: [{name: own, deny: {tool: x}}]"), effect.RegionLayer, nil))
	policy := &client.Policy{
		Region:         "a",
		DocumentDigest: fmt.Sprintf("%x", fed.Document.Digest()),
		Constitution:   fed.Document.Constitution.Canonical(),
	}
	first := check.Must(ReplaceRegionRules(policy, layer))
	first.Data["region"] = "a"
	genuine := fed.Operator("a", 1000).Sign(first.Name, first.Data, "")

	for isGenuine, proof := range map[bool]*pci.Envelope{true: genuine, false: fsmtest.ForgeProof(genuine)} {
		policy.RegionRules = proof.Canonical()
		_, own, err := ParseLayers(policy)
		if (err == nil) != isGenuine {
			t.Errorf("genuine: %t: Layers returns the error %v", isGenuine, err)
		}
		if (own != nil) != isGenuine {
			t.Errorf("genuine: %t: Layers returns the layer %v", isGenuine, own)
		}
		if _, err := ReplaceRegionRules(policy, layer); (err == nil) != isGenuine {
			t.Errorf("genuine: %t: ReplaceRegionRules returns %v", isGenuine, err)
		}
	}
}

func TestFindTeamMemberKey_FallsBackToAgent(t *testing.T) {
	responses := map[string]any{"/v1/agents/ada": wire.AgentRecord{Agent: wire.Agent{PublicKey: "key"}}}
	failEachRequest(t, responses, func(c *client.Client) error {
		key, err := findTeamMemberKey(t.Context(), c, "ada")
		if err == nil && key != "key" {
			t.Errorf("got %q, want the agent's key", key)
		}
		return err
	})
}
