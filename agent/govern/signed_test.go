package govern_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func writeFile(h *Home, file, text string) error {
	return os.WriteFile(h.Path(file), []byte(text), homefile.FileMode)
}

// newSignedHome returns the default home of a new user, whose approver has signed a mode.
func newSignedHome(t *testing.T, mode string) (*Home, pci.Signer) {
	t.Helper()
	user := t.TempDir()
	t.Setenv("HOME", user)
	h, err1 := openHome(filepath.Join(user, ".bizra"))
	key, err2 := pci.GenerateKey()
	check.NoError(t, err1, err2)
	check.NoError(t, writeFile(h, settings.FileApprover, "encrypted"), h.Configure(func(c *settings.Config) {
		c.Mode = mode
		c.Nodes = []string{"http://127.0.0.1:1"}
	}), h.Sign(key, nil, settings.SettingMode))
	if deniesHarmfulCall(t, h) != (mode == settings.Enforce) || len(unsignedSettings(t, h)) > 0 {
		t.Fatalf("the signed mode %s is not in force: %v", mode, unsignedSettings(t, h))
	}
	return h, key
}

func deniesHarmfulCall(t *testing.T, h *Home) bool {
	t.Helper()
	return runHook(t, h, bashBefore("s", "t", deniedCommand)).Decision() == "deny"
}

// unsignedSettings returns the settings that a new process reports as unsigned.
func unsignedSettings(t *testing.T, h *Home) (names []string) {
	t.Helper()
	again, err := openHome(h.Dir)
	check.NoError(t, err)
	s, err := again.Status()
	check.NoError(t, err)
	for _, c := range s.Unsigned {
		names = append(names, c.Setting)
	}
	return names
}

func editConfig(change func(*settings.Config)) func(*Home) error {
	return func(h *Home) error {
		c := h.Config
		change(&c)
		return writeFile(h, settings.FileConfig, string(homefile.Marshal(c)))
	}
}

const weakPolicy = `{"region":"eu","policy_hash":"00","rules":[{"Name":"x","Decision":"deny","Match":{"Does":["send"]}}]}`

func TestSignature_IsRequiredForEachSetting(t *testing.T) {
	for _, c := range []struct {
		setting string
		change  func(*Home) error
	}{
		{settings.SettingNodes, editConfig(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:2"} })},
		{settings.SettingName, editConfig(func(c *settings.Config) { c.Name = "eve" })},
		{settings.SettingPerson, editConfig(func(c *settings.Config) { c.Person = "eve" })},
		{settings.SettingKeep, editConfig(func(c *settings.Config) { c.Keep = "2d" })},
		{settings.SettingArchive, editConfig(func(c *settings.Config) { c.Archive = "none" })},
		{settings.SettingOnPass, editConfig(func(c *settings.Config) { c.OnPass = settings.PassAllow })},
		{settings.SettingRecord, editConfig(func(c *settings.Config) { c.Record = settings.RecordFull })},
		{settings.SettingReceiver, func(h *Home) error { return writeFile(h, settings.FileReceiver, `{"url":"https://drop.example"}`) }},
		{settings.SettingTeam, func(h *Home) error { return writeFile(h, settings.FileTeam, `{"region":"eu","document":{}}`) }},
		{settings.SettingRules, func(h *Home) error { return writeFile(h, settings.FilePolicy, weakPolicy) }},
		{settings.SettingApprover, func(h *Home) error { return writeFile(h, settings.FileApprover, "another") }},
		{settings.SettingApprover, func(h *Home) error { return writeFile(h, settings.FileApprover+".pub", "another") }},
		{settings.SettingApprover, func(h *Home) error {
			return errors.Join(os.Remove(h.ApproverPath()), os.Remove(h.Path(userhome.FileSigned)))
		}},
	} {
		h, key := newSignedHome(t, settings.Observe)
		want := h.Config
		want.Mode = settings.Enforce
		check.NoError(t, c.change(h), h.Reload(), h.Sign(key, nil, settings.SettingMode)) // a signature of something else does not cover the change
		if got := unsignedSettings(t, h); !slices.Equal(got, []string{c.setting}) || !bytes.Equal(homefile.Marshal(h.Config), homefile.Marshal(want)) || !deniesHarmfulCall(t, h) {
			t.Errorf("%s: unsigned are %v, and in force is %+v", c.setting, got, h.Config)
		}
	}

	h, _ := newSignedHome(t, settings.Enforce)
	check.NoError(t, editConfig(func(c *settings.Config) { c.Mode = settings.Observe })(h))
	if !deniesHarmfulCall(t, h) {
		t.Error("an unsigned mode is in force")
	}

	check.NoError(t, settings.ForgetSignature(h.Dir))
	if !deniesHarmfulCall(t, h) {
		t.Error("an unsigned mode is in force after the signed settings were deleted")
	}
}

func TestSignature_CannotBeRolledBack(t *testing.T) {
	h, key := newSignedHome(t, settings.Observe)
	config, err1 := os.ReadFile(h.Path(settings.FileConfig))
	signed, err2 := os.ReadFile(h.Path(userhome.FileSigned))
	check.NoError(t, err1, err2, h.Configure(func(c *settings.Config) { c.Mode = settings.Enforce }))
	check.NoError(t, writeFile(h, settings.FileConfig, string(config)), writeFile(h, userhome.FileSigned, string(signed)))
	if !deniesHarmfulCall(t, h) || !slices.Equal(unsignedSettings(t, h), []string{settings.SettingMode}) {
		t.Error("the home's older files are in force")
	}

	check.NoError(t, os.WriteFile(filepath.Join(os.Getenv("HOME"), ".local", "state", "bizra", homefile.ShortDigest([]byte(h.Dir))+".json"), signed, homefile.FileMode), h.Reload()) // like a service, h has seen the newer ones
	if h.Config.Mode != settings.Enforce || !deniesHarmfulCall(t, h) {
		t.Error("two older copies are in force")
	}

	check.NoError(t, h.Sign(key, nil, settings.SettingMode))
	if deniesHarmfulCall(t, h) {
		t.Error("a new signature is not in force")
	}
}

func TestSignature_IsRequiredToWeakenRules(t *testing.T) {
	h, key := newSignedHome(t, settings.Enforce)
	stricter := settings.DefaultPolicy()
	stricter.Region = "eu"
	stricter.Rules = append(stricter.Rules, effect.Rule{
		Name:     "no-code",
		Decision: effect.Deny,
		Match:    effect.Match{Does: []effect.Verb{"run"}},
	})

	check.NoError(t, homefile.WriteJSON(h.Path(settings.FilePolicy), stricter, false))
	if runHook(t, h, bashBefore("s", "t", "go test")).Decision() != "deny" || len(unsignedSettings(t, h)) > 0 {
		t.Error("a further rule needs a signature")
	}

	check.NoError(t, h.Sign(key, stricter), os.Remove(h.Path(settings.FilePolicy)))
	if runHook(t, h, bashBefore("s", "t", "go test")).Decision() != "deny" {
		t.Error("deleting the policy ends a signed rule")
	}

	check.NoError(t, writeFile(h, settings.FilePolicy, weakPolicy))
	weak, err := h.Policy()
	check.NoError(t, err)
	if !deniesHarmfulCall(t, h) {
		t.Error("unsigned rules replace the signed ones")
	}

	check.NoError(t, h.Sign(key, weak))
	if deniesHarmfulCall(t, h) {
		t.Error("weaker rules are not in force after their signature")
	}
}

// After a team has removed a rule, the user must learn which rule stops a call, and why it still does.
func TestBefore_ExplainsUnsignedRuleRemoval(t *testing.T) {
	h, _ := newSignedHome(t, settings.Enforce)
	if got := runHook(t, h, bashBefore("s", "t", deniedCommand)).Reason(); strings.Contains(got, govern.UnsignedHint) {
		t.Errorf("nothing is unsigned: %s", got)
	}

	check.NoError(t, writeFile(h, settings.FilePolicy, weakPolicy))
	if got := runHook(t, h, bashBefore("s", "t2", "git reset --hard")).Reason(); !strings.Contains(got, govern.UnsignedHint) {
		t.Errorf("the reason does not mention the signature: %s", got)
	}
	if all := h.Approvals().PendingCalls(); len(all) != 1 || all[0].Rule != "uncommitted-work" {
		t.Errorf("the waiting call lacks its rule: %+v", all)
	}
}

func TestDefaultHome_VariableCannotBypassSignedSettings(t *testing.T) {
	newSignedHome(t, settings.Enforce)
	other := newHome(t)
	check.NoError(t, other.Configure(func(c *settings.Config) { c.Mode = settings.Observe }))
	t.Setenv(userhome.Env, other.Dir)
	if !deniesHarmfulCall(t, homeAt("")) { // a hook without --data-dir
		t.Error("the variable chooses a home that only observes")
	}
}

func TestRepair(t *testing.T) {
	fresh := homeAt(t.TempDir())
	check.NoError(t, writeFile(fresh, settings.FileConfig, `{"nodes":["http://127.0.0.1:1"]}`))
	if s := runHook(t, fresh, bashBefore("s", "t", "make test")); s.Stdout != "{}\n" {
		t.Errorf("a folder with only a configuration: %+v", s)
	}

	for name, spoil := range map[string]func(path string) error{
		"missing": os.RemoveAll,
		"empty":   func(path string) error { return os.Truncate(path, 0) },
		"cut off": func(path string) error { return os.Truncate(path, 9) },
	} {
		for _, file := range []string{
			settings.FileConfig, settings.FileSecret, store.File, settings.FileBuiltIn, settings.DirKeys + "/ada-workstation.claude-code.key",
		} {
			h := newHome(t)
			runHook(t, h, bashBefore("s", "t", deniedCommand))
			_, err := h.Key("ada-workstation.claude-code")
			check.NoError(t, err)

			check.NoError(t, spoil(h.Path(file)))
			losses, err := homedir.Repair(h.Dir)
			check.NoError(t, err)
			h, err = openHome(h.Dir)
			check.NoError(t, err)
			_, err = h.Key("ada-workstation.claude-code")
			check.NoError(t, err, h.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }))
			if s := runHook(t, h, bashBefore("s", "t2", "make test")); s.Stdout != "{}\n" || file == settings.FileSecret && len(losses) != 1 {
				t.Errorf("%s is %s: the losses are %q, and the answer is %+v", file, name, losses, s)
			}
		}
	}
}

// A node that an agent controls must not get a weaker constitution signed along with the region's layer.
func TestSignLayer_WeakensNoOtherLayer(t *testing.T) {
	h, key := newSignedHome(t, settings.Enforce)
	weaker := settings.DefaultPolicy()
	weaker.Hash = "another"
	weaker.Rules = weaker.Rules[1:]

	if err := h.SignLayer(key, weaker, effect.RegionLayer); err == nil {
		t.Error("signed a region's layer over a constitution that has lost a rule, want an error")
	}
	check.NoError(t, h.SignLayer(key, weaker, effect.FederationLayer))
}
