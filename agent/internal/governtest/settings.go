package governtest

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// WeakPolicy is a region's policy file that lacks the default rules.
const WeakPolicy = `{"region":"eu","policy_hash":"00",` +
	`"rules":[{"Name":"x","Decision":"deny","Match":{"Does":["send"]}}]}`

// NewSignedHome returns the default home of a new user, whose approver has signed a mode.
func NewSignedHome(t *testing.T, mode string) (*Home, pci.Signer) {
	t.Helper()
	user := t.TempDir()
	t.Setenv("HOME", user)
	h, err1 := Open(filepath.Join(user, ".bizra"))
	key, err2 := pci.GenerateKey()
	noError(t, err1, err2)
	noError(t, WriteFile(h, settings.FileApprover, "encrypted"), h.Configure(func(c *settings.Config) {
		c.Mode = mode
		c.Nodes = []string{"http://127.0.0.1:1"}
	}), h.Sign(key, nil, settings.SettingMode))
	if DeniesHarmfulCall(t, h) != (mode == settings.Enforce) || len(UnsignedSettings(t, h)) > 0 {
		t.Fatalf("the signed mode %s is not active: %v", mode, UnsignedSettings(t, h))
	}
	return h, key
}

// DeniesHarmfulCall reports whether the hook denies [DeniedCommand], which shows that the rules are enforced.
func DeniesHarmfulCall(t *testing.T, h *Home) bool {
	t.Helper()
	return RunHook(t, h, BashBefore("s", "t", DeniedCommand)).Decision() == "deny"
}

// UnsignedSettings returns the settings that a new process reports as unsigned.
func UnsignedSettings(t *testing.T, h *Home) (names []string) {
	t.Helper()
	again, err := Open(h.Dir)
	noError(t, err)
	s, err := again.Status()
	noError(t, err)
	for _, c := range s.Unsigned {
		names = append(names, c.Setting)
	}
	return names
}

// EditConfig returns a function that changes the configuration file without a signature, as an agent could.
func EditConfig(change func(*settings.Config)) func(*Home) error {
	return func(h *Home) error {
		c := h.Config
		change(&c)
		return WriteFile(h, settings.FileConfig, string(homefile.Marshal(c)))
	}
}

// WriteToolDeclarations stores the default rules with declarations of tools, as if the region had sent them.
func WriteToolDeclarations(t *testing.T, h *Home, tools effect.Declarations) {
	t.Helper()
	policy := settings.DefaultPolicy()
	policy.Region = "eu"
	policy.Tools = tools
	noError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), policy, false))
}

// WriteDefaultRulesWithout stores the default rules except one, as if the region had sent them.
func WriteDefaultRulesWithout(t *testing.T, h *Home, name string) {
	t.Helper()
	policy := settings.DefaultPolicy()
	policy.Region = "eu"
	hasName := func(rule effect.Rule) bool { return rule.Name == name }
	policy.Rules = slices.DeleteFunc(slices.Clone(policy.Rules), hasName)
	noError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), policy, false))
}

// WriteTierMax stores the default rules with another budget.tier_max, as if the region had sent them.
func WriteTierMax(t *testing.T, home *settings.Settings, tier budget.Tier) {
	t.Helper()
	policy := settings.DefaultPolicy()
	policy.Region = "eu"
	policy.Budget.TierMax = tier
	noError(t, homefile.WriteJSON(home.Path(settings.FilePolicy), policy, false))
}
