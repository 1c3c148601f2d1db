package settings

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCurrent_IsSharedUntilFileChanges(t *testing.T) {
	home := newSignedHome(t)
	current := func() *Settings {
		now, err := home.Current()
		check.NoError(t, err)
		return now
	}

	home.shared.settleTime = time.Hour
	if first := current(); current() == first {
		t.Error("settings from files that have just changed are shared, want them read again")
	}

	home.shared.settleTime = -time.Hour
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

// FuzzSettings reads any text as each file of the settings.
func FuzzSettings(f *testing.F) {
	f.Add([]byte(`{"version":2,"nodes":["http://127.0.0.1:1"],"name":"a"}`))
	f.Add([]byte("rules: [{name: a, deny: {tool: refund}, message: b}]"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if config, err := parseConfig(data); err == nil {
			check.NoError(t, config.Validate())
		}
		parseSigned(data)
		ReceiverSetting(data)
		teamSetting(data)
		new(policyCache).decode(data)

		for _, rule := range newLayerFile(data, nil).effectiveLayer(effect.ProjectLayer, nil).Rules {
			check.Equal(t, rule.Decision, effect.Deny)
			if !strings.HasPrefix(rule.Name, "project/") {
				t.Fatalf("a project has the rule %q, want only rules in its own name", rule.Name)
			}
		}
	})
}
