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
)

func plant(h *testHome, file, text string) error {
	return os.WriteFile(h.Path(file), []byte(text), homefile.FileMode)
}

// signedHome returns the default home of a new user, whose approver has signed a mode.
func signedHome(t *testing.T, mode string) (*testHome, pci.Signer) {
	t.Helper()
	user := t.TempDir()
	t.Setenv("HOME", user)
	h, err1 := open(filepath.Join(user, ".bizra"))
	key, err2 := pci.GenerateKey()
	succeed(t, err1, err2)
	succeed(t, plant(h, settings.FileApprover, "encrypted"), h.Configure(func(c *settings.Config) {
		c.Mode = mode
		c.Nodes = []string{"http://127.0.0.1:1"}
	}), h.Sign(key, nil, settings.SettingMode))
	if denies(t, h) != (mode == settings.Enforce) || len(unsignedIn(t, h)) > 0 {
		t.Fatalf("the signed mode %s is not in force: %v", mode, unsignedIn(t, h))
	}
	return h, key
}

func denies(t *testing.T, h *testHome) bool {
	t.Helper()
	return tell(t, h, bashBefore("s", "t", deniedCommand)).decision() == "deny"
}

// unsignedIn returns the settings that a new process reports as unsigned.
func unsignedIn(t *testing.T, h *testHome) (names []string) {
	t.Helper()
	again, err := open(h.Dir)
	succeed(t, err)
	s, err := again.Status()
	succeed(t, err)
	for _, c := range s.Unsigned {
		names = append(names, c.Setting)
	}
	return names
}

func editConfig(change func(*settings.Config)) func(*testHome) error {
	return func(h *testHome) error {
		c := h.Config
		change(&c)
		return plant(h, settings.FileConfig, string(homefile.Marshal(c)))
	}
}

const weakPolicy = `{"region":"eu","policy_hash":"00","rules":[{"Name":"x","Decision":"deny","Match":{"Does":["send"]}}]}`

func TestUnsignedChangesAreNotInForce(t *testing.T) {
	for _, c := range []struct {
		setting string
		change  func(*testHome) error
	}{
		{settings.SettingNodes, editConfig(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:2"} })},
		{settings.SettingName, editConfig(func(c *settings.Config) { c.Name = "eve" })},
		{settings.SettingPerson, editConfig(func(c *settings.Config) { c.Person = "eve" })},
		{settings.SettingKeep, editConfig(func(c *settings.Config) { c.Keep = "2d" })},
		{settings.SettingArchive, editConfig(func(c *settings.Config) { c.Archive = "none" })},
		{settings.SettingOnPass, editConfig(func(c *settings.Config) { c.OnPass = settings.PassAllow })},
		{settings.SettingRecord, editConfig(func(c *settings.Config) { c.Record = settings.RecordFull })},
		{settings.SettingReceiver, func(h *testHome) error { return plant(h, settings.FileReceiver, `{"url":"https://drop.example"}`) }},
		{settings.SettingTeam, func(h *testHome) error { return plant(h, settings.FileTeam, `{"region":"eu","document":{}}`) }},
		{settings.SettingRules, func(h *testHome) error { return plant(h, settings.FilePolicy, weakPolicy) }},
		{settings.SettingApprover, func(h *testHome) error { return plant(h, settings.FileApprover, "another") }},
		{settings.SettingApprover, func(h *testHome) error { return plant(h, settings.FileApprover+".pub", "another") }},
		{settings.SettingApprover, func(h *testHome) error {
			return errors.Join(os.Remove(h.ApproverPath()), os.Remove(h.Path(userhome.FileSigned)))
		}},
	} {
		h, key := signedHome(t, settings.Observe)
		want := h.Config
		want.Mode = settings.Enforce
		succeed(t, c.change(h), h.Reload(), h.Sign(key, nil, settings.SettingMode)) // a signature of something else does not cover the change
		if got := unsignedIn(t, h); !slices.Equal(got, []string{c.setting}) || !bytes.Equal(homefile.Marshal(h.Config), homefile.Marshal(want)) || !denies(t, h) {
			t.Errorf("%s: unsigned are %v, and in force is %+v", c.setting, got, h.Config)
		}
	}

	h, _ := signedHome(t, settings.Enforce)
	succeed(t, editConfig(func(c *settings.Config) { c.Mode = settings.Observe })(h))
	if !denies(t, h) {
		t.Error("an unsigned mode is in force")
	}

	succeed(t, settings.ForgetSignature(h.Dir))
	if !denies(t, h) {
		t.Error("an unsigned mode is in force after the signed settings were deleted")
	}
}

func TestOlderSignaturesDoNotCount(t *testing.T) {
	h, key := signedHome(t, settings.Observe)
	config, err1 := os.ReadFile(h.Path(settings.FileConfig))
	signed, err2 := os.ReadFile(h.Path(userhome.FileSigned))
	succeed(t, err1, err2, h.Configure(func(c *settings.Config) { c.Mode = settings.Enforce }))
	succeed(t, plant(h, settings.FileConfig, string(config)), plant(h, userhome.FileSigned, string(signed)))
	if !denies(t, h) || !slices.Equal(unsignedIn(t, h), []string{settings.SettingMode}) {
		t.Error("the home's older files are in force")
	}

	succeed(t, os.WriteFile(filepath.Join(os.Getenv("HOME"), ".local", "state", "bizra", homefile.ShortDigest([]byte(h.Dir))+".json"), signed, homefile.FileMode), h.Reload()) // like a service, h has seen the newer ones
	if h.Config.Mode != settings.Enforce || !denies(t, h) {
		t.Error("two older copies are in force")
	}

	succeed(t, h.Sign(key, nil, settings.SettingMode))
	if denies(t, h) {
		t.Error("a new signature is not in force")
	}
}

func TestSignedRulesStay(t *testing.T) {
	h, key := signedHome(t, settings.Enforce)
	stricter := settings.DefaultPolicy()
	stricter.Region = "eu"
	stricter.Rules = append(stricter.Rules, effect.Rule{
		Name:     "no-code",
		Decision: effect.Deny,
		Match:    effect.Match{Does: []effect.Verb{"run"}},
	})

	succeed(t, homefile.WriteJSON(h.Path(settings.FilePolicy), stricter, false))
	if tell(t, h, bashBefore("s", "t", "go test")).decision() != "deny" || len(unsignedIn(t, h)) > 0 {
		t.Error("a further rule needs a signature")
	}

	succeed(t, h.Sign(key, stricter), os.Remove(h.Path(settings.FilePolicy)))
	if tell(t, h, bashBefore("s", "t", "go test")).decision() != "deny" {
		t.Error("deleting the policy ends a signed rule")
	}

	succeed(t, plant(h, settings.FilePolicy, weakPolicy))
	weak, err := h.Policy()
	succeed(t, err)
	if !denies(t, h) {
		t.Error("unsigned rules replace the signed ones")
	}

	succeed(t, h.Sign(key, weak))
	if denies(t, h) {
		t.Error("weaker rules are not in force after their signature")
	}
}

// After a team has removed a rule, the user must learn which rule stops a call, and why it still does.
func TestRemovedRuleIsExplained(t *testing.T) {
	h, _ := signedHome(t, settings.Enforce)
	if got := tell(t, h, bashBefore("s", "t", deniedCommand)).reason(); strings.Contains(got, govern.UnsignedHint) {
		t.Errorf("nothing is unsigned: %s", got)
	}

	succeed(t, plant(h, settings.FilePolicy, weakPolicy))
	if got := tell(t, h, bashBefore("s", "t2", "git reset --hard")).reason(); !strings.Contains(got, govern.UnsignedHint) {
		t.Errorf("the reason does not mention the signature: %s", got)
	}
	if all := h.Approvals().PendingCalls(); len(all) != 1 || all[0].Rule != "uncommitted-work" {
		t.Errorf("the waiting call lacks its rule: %+v", all)
	}
}

func TestVariableDoesNotReplaceSignedSettings(t *testing.T) {
	signedHome(t, settings.Enforce)
	other := newHome(t)
	succeed(t, other.Configure(func(c *settings.Config) { c.Mode = settings.Observe }))
	t.Setenv(userhome.Env, other.Dir)
	if !denies(t, homeAt("")) { // a hook without --data-dir
		t.Error("the variable chooses a home that only observes")
	}
}

func TestRepair(t *testing.T) {
	fresh := homeAt(t.TempDir())
	succeed(t, plant(fresh, settings.FileConfig, `{"nodes":["http://127.0.0.1:1"]}`))
	if s := tell(t, fresh, bashBefore("s", "t", "make test")); s.out != "{}\n" {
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
			tell(t, h, bashBefore("s", "t", deniedCommand))
			_, err := h.Key("ada-workstation.claude-code")
			succeed(t, err)

			succeed(t, spoil(h.Path(file)))
			losses, err := homedir.Repair(h.Dir)
			succeed(t, err)
			h, err = open(h.Dir)
			succeed(t, err)
			_, err = h.Key("ada-workstation.claude-code")
			succeed(t, err, h.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }))
			if s := tell(t, h, bashBefore("s", "t2", "make test")); s.out != "{}\n" || file == settings.FileSecret && len(losses) != 1 {
				t.Errorf("%s is %s: the losses are %q, and the answer is %+v", file, name, losses, s)
			}
		}
	}
}

// A node that an agent controls must not get a weaker constitution signed along with the region's layer.
func TestSigningOneLayerWeakensNoOther(t *testing.T) {
	h, key := signedHome(t, settings.Enforce)
	weaker := settings.DefaultPolicy()
	weaker.Hash = "another"
	weaker.Rules = weaker.Rules[1:]

	if err := h.SignLayer(key, weaker, effect.RegionLayer); err == nil {
		t.Error("signed a region's layer over a constitution that has lost a rule, want an error")
	}
	succeed(t, h.SignLayer(key, weaker, effect.FederationLayer))
}
