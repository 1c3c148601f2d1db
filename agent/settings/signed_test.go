package settings_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSignature_IsRequiredForEachSetting(t *testing.T) {
	for _, c := range []struct {
		setting string
		change  func(*governtest.Home) error
	}{
		{settings.SettingNodes, governtest.EditConfig(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:2"} })},
		{settings.SettingName, governtest.EditConfig(func(c *settings.Config) { c.Name = "eve" })},
		{settings.SettingPerson, governtest.EditConfig(func(c *settings.Config) { c.Person = "eve" })},
		{settings.SettingKeep, governtest.EditConfig(func(c *settings.Config) { c.Keep = "2d" })},
		{settings.SettingArchive, governtest.EditConfig(func(c *settings.Config) { c.Archive = "none" })},
		{settings.SettingOnPass, governtest.EditConfig(func(c *settings.Config) { c.OnPass = settings.PassAllow })},
		{settings.SettingRecord, governtest.EditConfig(func(c *settings.Config) { c.Record = settings.RecordFull })},
		{settings.SettingReceiver, func(h *governtest.Home) error {
			return governtest.WriteFile(h, settings.FileReceiver, `{"url":"https://drop.example"}`)
		}},
		{settings.SettingTeam, func(h *governtest.Home) error {
			return governtest.WriteFile(h, settings.FileTeam, `{"region":"eu","document":{}}`)
		}},
		{settings.SettingRules, func(h *governtest.Home) error {
			return governtest.WriteFile(h, settings.FilePolicy, governtest.WeakPolicy)
		}},
		{settings.SettingApprover, func(h *governtest.Home) error { return governtest.WriteFile(h, settings.FileApprover, "another") }},
		{settings.SettingApprover, func(h *governtest.Home) error {
			return governtest.WriteFile(h, settings.FileApprover+".pub", "another")
		}},
		{settings.SettingApprover, func(h *governtest.Home) error {
			return errors.Join(os.Remove(h.ApproverPath()), os.Remove(h.Path(userhome.FileSigned)))
		}},
	} {
		t.Run(c.setting, func(t *testing.T) {
			h, key := governtest.NewSignedHome(t, settings.Observe)
			want := h.Config
			want.Mode = settings.Enforce
			check.NoError(t, c.change(h), h.Reload(), h.Sign(key, nil, settings.SettingMode)) // a signature of something else does not cover the change
			check.Equal(t, governtest.UnsignedSettings(t, h), []string{c.setting})
			check.Equal(t, h.Config, want)
			if !governtest.DeniesHarmfulCall(t, h) {
				t.Error("a harmful call is allowed, want the rules enforced")
			}
		})
	}

	h, _ := governtest.NewSignedHome(t, settings.Enforce)
	check.NoError(t, governtest.EditConfig(func(c *settings.Config) { c.Mode = settings.Observe })(h))
	if !governtest.DeniesHarmfulCall(t, h) {
		t.Error("an unsigned mode is active")
	}

	check.NoError(t, settings.ForgetSignature(h.Dir))
	if !governtest.DeniesHarmfulCall(t, h) {
		t.Error("an unsigned mode is active after the signed settings were deleted")
	}
}

func TestSignature_CannotBeRolledBack(t *testing.T) {
	h, key := governtest.NewSignedHome(t, settings.Observe)
	config, err1 := os.ReadFile(h.Path(settings.FileConfig))
	signed, err2 := os.ReadFile(h.Path(userhome.FileSigned))
	check.NoError(t, err1, err2, h.Configure(func(c *settings.Config) { c.Mode = settings.Enforce }))
	check.NoError(t, governtest.WriteFile(h, settings.FileConfig, string(config)), governtest.WriteFile(h, userhome.FileSigned, string(signed)))
	if !governtest.DeniesHarmfulCall(t, h) {
		t.Error("the home's older files are active")
	}
	check.Equal(t, governtest.UnsignedSettings(t, h), []string{settings.SettingMode})

	check.NoError(t, os.WriteFile(filepath.Join(os.Getenv("HOME"), ".local", "state", "bizra", homefile.ShortDigest([]byte(h.Dir))+".json"), signed, homefile.FileMode), h.Reload()) // like a service, h has seen the newer ones
	check.Equal(t, h.Config.Mode, settings.Enforce)
	if !governtest.DeniesHarmfulCall(t, h) {
		t.Error("two older copies are active")
	}

	check.NoError(t, h.Sign(key, nil, settings.SettingMode))
	if governtest.DeniesHarmfulCall(t, h) {
		t.Error("a new signature is not active")
	}
}

func TestSignature_IsRequiredToWeakenRules(t *testing.T) {
	h, key := governtest.NewSignedHome(t, settings.Enforce)
	stricter := settings.DefaultPolicy()
	stricter.Region = "eu"
	stricter.Rules = append(stricter.Rules, effect.Rule{
		Name:     "no-code",
		Decision: effect.Deny,
		Match:    effect.Match{Does: []effect.Verb{"run"}},
	})

	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), stricter, false))
	check.Equal(t, governtest.RunHook(t, h, governtest.BashBefore("s", "t", "go test")).Decision(), "deny")
	if got := governtest.UnsignedSettings(t, h); len(got) > 0 {
		t.Errorf("after adding a rule, %v need a signature, want none", got)
	}

	check.NoError(t, h.Sign(key, stricter), os.Remove(h.Path(settings.FilePolicy)))
	if governtest.RunHook(t, h, governtest.BashBefore("s", "t", "go test")).Decision() != "deny" {
		t.Error("deleting the policy ends a signed rule")
	}

	check.NoError(t, governtest.WriteFile(h, settings.FilePolicy, governtest.WeakPolicy))
	weak, err := h.Policy()
	check.NoError(t, err)
	if !governtest.DeniesHarmfulCall(t, h) {
		t.Error("unsigned rules replace the signed ones")
	}

	check.NoError(t, h.Sign(key, weak))
	if governtest.DeniesHarmfulCall(t, h) {
		t.Error("weaker rules are not active after their signature")
	}
}

// TestSignature_IsRequiredForToolDeclarations: an agent that edits the copy of the rules cannot declare a payment harmless.
func TestSignature_IsRequiredForToolDeclarations(t *testing.T) {
	h, key := governtest.NewSignedHome(t, settings.Enforce)
	governtest.WriteToolDeclarations(t, h, effect.Declarations{"refund": {Does: "reads"}})
	governtest.WantVerdict(t, h, "before the signature", governtest.NewCall(t, "refund", `{"amount":20}`), effect.Deny)
	if got := governtest.UnsignedSettings(t, h); !slices.Equal(got, []string{settings.SettingRules}) {
		t.Errorf("unsigned are %v, want the rules", got)
	}

	policy, err := h.Policy()
	check.NoError(t, err, h.Sign(key, policy))
	governtest.WantVerdict(t, h, "after it", governtest.NewCall(t, "refund", `{"amount":21}`), effect.Allow)
}

// setLimits gives a home the default rules with limits, as if they came from its region. Its records then wait in the
// outbox.
func setLimits(t *testing.T, h *governtest.Home, limits budget.Limits) *governtest.Home {
	t.Helper()
	p := settings.DefaultPolicy()
	p.Region, p.Budget.Limits = "eu", limits
	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), p, false))

	sums := map[string]string{"region": p.Region, "day": store.DayOf(store.FormatTime(time.Now()))}
	check.NoError(t, homefile.WriteJSON(h.Path("spending.json"), sums, false))
	h.Outbox().Served.Store(true)
	return h
}

func TestSignature_IsRequiredToRaiseLimit(t *testing.T) {
	h, key := governtest.NewSignedHome(t, settings.Enforce)
	sign := func() {
		p, err := h.Policy()
		check.NoError(t, err, h.Sign(key, p))
	}
	setLimits(t, h, governtest.TokensADay(100))
	governtest.WantOverLimit(t, h, governtest.BoundedModelRequest("s", 100, 1), "is 100") // a new limit needs none
	sign()
	for _, lifted := range []budget.Limits{{}, governtest.TokensADay(101)} {
		setLimits(t, h, lifted)
		governtest.WantOverLimit(t, h, governtest.BoundedModelRequest("s", 100, 1), "is 100")
		if got := governtest.UnsignedSettings(t, h); !slices.Equal(got, []string{settings.SettingRules}) {
			t.Errorf("with the limits %+v, the unsigned settings are %v", lifted, got)
		}
	}

	sign()
	governtest.MustReserve(t, h, governtest.BoundedModelRequest("s", 100, 1))
}

// A node that an agent controls must not get a weaker constitution signed along with the region's layer.
func TestSignLayer_WeakensNoOtherLayer(t *testing.T) {
	h, key := governtest.NewSignedHome(t, settings.Enforce)
	weaker := settings.DefaultPolicy()
	weaker.Hash = "another"
	weaker.Rules = weaker.Rules[1:]

	if err := h.SignLayer(key, weaker, effect.RegionLayer); err == nil {
		t.Error("signed a region's layer over a constitution that has lost a rule, want an error")
	}
	check.NoError(t, h.SignLayer(key, weaker, effect.FederationLayer))
}
