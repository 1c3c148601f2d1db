package settings

import (
	"os"
	"slices"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOpenStandalone_AlwaysEnforces(t *testing.T) {
	home, err := OpenStandalone(t.TempDir(), Standalone{Region: "a", Document: bootstrapRegion().federation.Document})
	check.NoError(t, err)
	check.NoError(t, home.Configure(func(c *Config) { c.Mode = Observe }))
	if home.Config.Mode != Enforce {
		t.Errorf("after an edit of its configuration, the mode is %s, want %s", home.Config.Mode, Enforce)
	}
}

func TestOpenStandalone_RejectsOtherHomes(t *testing.T) {
	agent := Standalone{AgentID: "bot", Key: pci.NewKeyFromSeed([32]byte{1}), URL: "http://eu"}
	for want, prepare := range map[string]func(*Home) error{
		"a user's bizra home directory":  func(h *Home) error { return homefile.WriteDurably(h.Path(FileServiceLock), nil) },
		"fix the file":                   func(h *Home) error { return homefile.WriteDurably(h.Path(FileConfig), []byte("{")) },
		"records for a different region": func(h *Home) error { return h.AssignTo(agent) },
	} {
		home := newUnsignedHome(t)
		check.NoError(t, prepare(home))
		_, err := OpenStandalone(home.Dir, Standalone{URL: "http://us"})
		wantError(t, err, want)
	}
}

func TestAssignTo_ReportsKeyThatCannotBeReplaced(t *testing.T) {
	home := newUnsignedHome(t)
	blockPath(t, home.KeyPath("bot"))
	wantError(t, home.AssignTo(Standalone{AgentID: "bot", Key: pci.NewKeyFromSeed([32]byte{1}), URL: "http://eu"}), "bot.key")
}

func TestNodes_OfContainerVolumeComeFromEnvironment(t *testing.T) {
	home := newUnsignedHome(t)
	check.NoError(t, home.AssignTo(Standalone{AgentID: "bot", Key: pci.NewKeyFromSeed([32]byte{1}), URL: "http://eu"}))
	t.Setenv("BIZRA_NODE", "http://a,http://b")
	if got := home.Nodes(); !slices.Equal(got, []string{"http://a", "http://b"}) {
		t.Errorf("the nodes are %q, want those of BIZRA_NODE", got)
	}
}

func TestOpenStandalone_RejectsSignedHomeWithoutItsFiles(t *testing.T) {
	agent := Standalone{Region: "a", Document: bootstrapRegion().federation.Document}
	home := newSignedHome(t)
	check.NoError(t, os.Remove(home.ApproverPath()), os.Remove(home.Path(fileSigned)))

	// The copy outside of the home still shows that it has an approver.
	_, err := OpenStandalone(home.Dir, agent)
	wantError(t, err, "choose an empty directory")

	check.NoError(t, ForgetSignature(home.Dir))
	_, err = OpenStandalone(home.Dir, agent)
	check.NoError(t, err)
}

func TestIsStandalone_IgnoresConfigOfProtectedHome(t *testing.T) {
	s := Settings{Config: Config{Standalone: true}}
	check.Equal(t, s.IsStandalone(), true)

	s.signed = &signedSettings{}
	check.Equal(t, s.IsStandalone(), false)
}

func TestBelongsTo_RequiresKeyAndName(t *testing.T) {
	agent := Standalone{AgentID: "bot", Key: pci.NewKeyFromSeed([32]byte{1}), URL: "http://eu"}
	home := newUnsignedHome(t)
	check.NoError(t, home.AssignTo(agent))
	check.Equal(t, home.BelongsTo(agent), true)

	otherKey := agent
	otherKey.Key = pci.NewKeyFromSeed([32]byte{2})
	check.Equal(t, home.BelongsTo(otherKey), false)

	check.NoError(t, home.Configure(func(c *Config) { c.Name = "other" }))
	check.Equal(t, home.BelongsTo(agent), false)
}
