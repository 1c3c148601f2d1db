package settings

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// newSignedHome returns a home whose approver has signed the defaults.
func newSignedHome(t *testing.T) *Home {
	t.Helper()
	t.Setenv("HOME", t.TempDir())
	home, err := Open(t.TempDir())
	check.NoError(t, err)
	check.NoError(t, homefile.WriteDurably(home.ApproverPath(), []byte("encrypted")), home.Reload())
	check.NoError(t, home.Sign(fsmtest.Key("approver"), nil))
	return home
}

func TestCurrent_IsSharedUntilFileChanges(t *testing.T) {
	home := newSignedHome(t)
	current := func() *Settings {
		now, err := home.Current()
		check.NoError(t, err)
		return now
	}

	home.shared.settle = time.Hour
	if first := current(); current() == first {
		t.Error("settings from files that have just changed are shared, want them read again")
	}

	home.shared.settle = -time.Hour
	for _, file := range []string{
		FileConfig, FileSecret, FilePolicy, FileBuiltIn, FileApprover, FileApprover + ".pub", FileReceiver, FileTeam,
		FileRules, FileModels, fileSigned,
	} {
		before := current()
		if current() != before {
			t.Errorf("before a change of %s, the settings are read again, want them shared", file)
		}

		data, _ := os.ReadFile(home.Path(file))
		check.NoError(t, homefile.WriteDurably(home.Path(file), append(data, '\n')))
		if current() == before {
			t.Errorf("after a change of %s, the settings are shared, want them read again", file)
		}
	}
}

func TestSignature_OfAnotherKeyIsRejected(t *testing.T) {
	home := newSignedHome(t)
	other, err := pci.GenerateKey()
	check.NoError(t, err, homefile.WriteDurably(home.ApproverPath(), []byte("another")))
	check.NoError(t, home.Configure(func(c *Config) { c.Mode = Observe }))
	if err := home.Sign(other, nil, SettingMode, SettingApprover); !errors.Is(err, ErrOtherApprover) {
		t.Errorf("signing with another key: %v, want %v", err, ErrOtherApprover)
	}

	data := homefile.Marshal(signedSettings{Serial: 99, Settings: home.found, Rules: DefaultPolicy()})
	signature, err := other.Sign(append([]byte(signedDomain), data...))
	check.NoError(t, err)
	public := other.Public()
	for _, claimed := range [][]byte{public[:], home.signed.file.Key} {
		forged := signedFile{Key: claimed, Signed: data, Signature: signature[:]}
		check.NoError(t, homefile.WriteJSON(home.Path(fileSigned), forged, false))

		again, err := Open(home.Dir)
		check.NoError(t, err)
		if again.Config.Mode != Enforce {
			t.Errorf("with the signature of another key, the mode is %s, want %s", again.Config.Mode, Enforce)
		}
	}
}

// FuzzSettings reads any text as each file of the settings.
func FuzzSettings(f *testing.F) {
	f.Add([]byte(`{"version":2,"nodes":["http://127.0.0.1:1"],"name":"a"}`))
	f.Add([]byte("rules: [{name: a, deny: {tool: refund}, message: b}]"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if config, err := parseConfig(data); err == nil && config.Validate() != nil {
			t.Fatalf("%+v was taken, want an error", config)
		}
		parseSigned(data)
		ReceiverSetting(data)
		teamSetting(data)
		new(policyCache).decode(data)

		for _, rule := range newLayerFile(data, nil).effectiveLayer(effect.ProjectLayer, nil).Rules {
			if rule.Decision != effect.Deny || !strings.HasPrefix(rule.Name, "project/") {
				t.Fatalf("a project has the rule %+v, want only denials in its own name", rule)
			}
		}
	})
}
