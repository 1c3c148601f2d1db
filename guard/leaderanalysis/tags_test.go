package leaderanalysis_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
)

func TestReplay_FindsTwoTagsForOneValue(t *testing.T) {
	parsed, err := constitution.Parse([]byte(
		"version: 2\nrules: [{name: r, deny: {tool: t, who: unattended}, above: {each: customer, limit: 1, per: day}}]"))
	if err != nil {
		t.Fatal(err)
	}
	policy := parsed.Policy(nil)
	auditor := leaderanalysis.NewEngine()
	replay := func(customer any, secret byte) error {
		data, _ := pci.FromGo(map[string]any{"tool": "t", "input": map[string]any{"customer": customer}})
		recorded := leaderanalysis.NewEngine().Analyze(policy, data, nil, 0, nil)
		recorded.Tags = leaderanalysis.Tags(policy.Rules, recorded.Values, [32]byte{secret}, 1, 0)
		_, err := auditor.Replay(policy, data, nil, 0, recorded)
		return err
	}

	if err := errors.Join(replay(42, 1), replay("042", 1), replay("bob", 1)); err != nil {
		t.Errorf("an honest leader: %v", err)
	}
	if err := replay(" 42.0", 2); !errors.Is(err, leaderanalysis.ErrDiffers) {
		t.Errorf("a second tag: %v", err)
	}
}
