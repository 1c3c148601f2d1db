package effect_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// readEffectList parses a JSON object and reads its "effects" field with [effect.ReadList].
func readEffectList(t *testing.T, text string) ([]effect.Effect, error) {
	t.Helper()
	v, err := pci.Parse([]byte(text), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	o := pci.ReadObject(v)
	got := effect.ReadList(o)
	return got, o.Done()
}

func TestReadList(t *testing.T) {
	deletion := effect.Effect{
		Does:   "delete",
		What:   "data",
		Where:  "remote",
		Whole:  true,
		Lost:   true,
		Labels: "billing production",
	}

	reading := effect.Effect{Does: "read", What: "files", Where: "project"}
	want := effect.Normalize([]effect.Effect{reading, deletion, reading})
	text, err := json.Marshal(map[string]any{"effects": want})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := readEffectList(t, string(text)); err != nil || !slices.Equal(got, []effect.Effect{deletion, reading}) {
		t.Errorf("read %s: got %v, %v; want %v", text, got, err, want)
	}
	if got, err := readEffectList(t, `{}`); got != nil || err != nil {
		t.Errorf("without the field: got %v, %v; want nil", got, err)
	}
	if got, err := readEffectList(t, `{"effects":[]}`); got == nil || len(got) != 0 || err != nil {
		t.Errorf("an empty array: got %v, %v; want an empty list that is not nil", got, err)
	}
}

func TestReadList_RejectsInvalidEffects(t *testing.T) {
	one := `{"does":"read","what":"files","where":"home"}`
	for name, text := range map[string]string{
		"an unknown verb":   `[{"does":"paint","what":"files","where":"home"}]`,
		"an unknown noun":   `[{"does":"read","what":"tea","where":"home"}]`,
		"an unknown place":  `[{"does":"read","what":"files","where":"moon"}]`,
		"a missing field":   `[{"does":"read","what":"files"}]`,
		"an unknown field":  `[{"does":"read","what":"files","where":"home","path":"/home/ada"}]`,
		"a path as a label": `[{"does":"read","what":"files","where":"home","labels":["/home/ada"]}]`,
		"unsorted labels":   `[{"does":"read","what":"files","where":"home","labels":["b","a"]}]`,
		"a label twice":     `[{"does":"read","what":"files","where":"home","labels":["a","a"]}]`,
		"two labels as one": `[{"does":"read","what":"files","where":"home","labels":["a b"]}]`,
		"an empty label":    `[{"does":"read","what":"files","where":"home","labels":[""]}]`,
		"a long label":      `[{"does":"read","what":"files","where":"home","labels":["` + strings.Repeat("a", effect.LabelBytesMax+1) + `"]}]`,
		"a repetition":      "[" + one + "," + one + "]",
		"a wrong order":     "[" + one + `,{"does":"delete","what":"files","where":"home"}]`,
		"too many":          "[" + one + strings.Repeat(","+one, effect.Max) + "]",
		"no array":          one,
		"no object":         `["read"]`,
	} {
		if got, err := readEffectList(t, `{"effects":`+text+`}`); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, pci.RejectSchema)
		}
	}
}

func TestEffect_String(t *testing.T) {
	for _, c := range []struct {
		effect effect.Effect
		want   string
	}{
		{effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true}, "delete all files in the home directory"},
		{effect.Effect{Does: "delete", What: "edits", Where: "project"}, "delete uncommitted work"},
		{effect.Effect{Does: "send", What: "secret", Where: "remote", Whole: true}, "send secrets"},
		{effect.Effect{Does: "run", What: "code", Where: "remote"}, "run code from the internet"},
		{effect.Effect{Does: "run", What: "code", Where: "unknown", Whole: true}, "run unknown code"},
		{effect.Effect{Does: "run", What: "service", Where: "remote"}, "open a service to others"},
		{
			effect.Effect{Does: "write", What: "data", Where: "remote", Labels: "production"},
			"change data in production",
		},
		{effect.Effect{Does: "write", What: "system", Where: "system"}, "change system settings"},
		{effect.UnknownProgram(), "run a program with unknown effects"},
		{effect.UnknownTool(), "use a tool with unknown effects"},
		{effect.Effect{Does: "send", What: "money", Where: "remote"}, "move money"},
		{effect.Effect{Does: "send", What: "message", Where: "remote"}, "send a message"},
		{effect.Effect{Does: "write", What: "guard", Where: "project"}, "weaken a check"},
		{
			effect.Effect{Does: "delete", What: "history", Where: "remote", Whole: true},
			"discard commits on a shared branch",
		},
	} {
		if got := c.effect.String(); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.effect, got, c.want)
		}
	}
}
