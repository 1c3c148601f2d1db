package effect_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

func read(t *testing.T, text string) ([]effect.Effect, error) {
	t.Helper()
	v, err := pci.Parse([]byte(text), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	o := pci.ReadObject(v)
	got := effect.ReadList(o)
	return got, o.Done()
}

func TestRead(t *testing.T) {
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
	if got, err := read(t, string(text)); err != nil || !slices.Equal(got, []effect.Effect{deletion, reading}) {
		t.Errorf("read %s: got %v, %v; want %v", text, got, err, want)
	}
	if got, err := read(t, `{}`); got != nil || err != nil {
		t.Errorf("without the field: got %v, %v; want nil", got, err)
	}
	if got, err := read(t, `{"effects":[]}`); got == nil || len(got) != 0 || err != nil {
		t.Errorf("an empty array: got %v, %v; want an empty list that is not nil", got, err)
	}
}

func TestReadRefuses(t *testing.T) {
	one := `{"does":"read","what":"files","where":"home"}`
	for name, text := range map[string]string{
		"an unknown verb":   `[{"does":"paint","what":"files","where":"home"}]`,
		"an unknown thing":  `[{"does":"read","what":"tea","where":"home"}]`,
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
		if got, err := read(t, `{"effects":`+text+`}`); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("%s: got %v, %v; want %v", name, got, err, pci.RejectSchema)
		}
	}
}

func TestDecide(t *testing.T) {
	rules := []effect.Rule{
		{Name: "edits", Decision: effect.Ask, Match: effect.Match{Does: []effect.Verb{"delete"}, What: []effect.Noun{"edits"}}},
		{
			Name:     "home",
			Decision: effect.Deny,
			Match:    effect.Match{Does: []effect.Verb{"delete"}, Where: []effect.Place{"home", "system"}, Whole: true},
		},
		{Name: "home again", Decision: effect.Deny, Match: effect.Match{Where: []effect.Place{"home"}}},
		{Name: "production", Decision: effect.Ask, Match: effect.Match{Label: []string{"production"}}},
	}

	edits := effect.Effect{Does: "delete", What: "edits", Where: "project"}
	home := effect.Effect{Does: "delete", What: "files", Where: "home", Whole: true}
	production := effect.Effect{Does: "write", What: "service", Where: "remote", Labels: "production"}
	for name, c := range map[string]struct {
		effects []effect.Effect
		want    effect.Decision
	}{
		"nothing matches": {
			[]effect.Effect{{Does: "read", What: "files", Where: "project"}},
			effect.Decision{Verdict: effect.Allow, Rule: -1, Effect: -1},
		},
		"no effects":       {nil, effect.Decision{Verdict: effect.Allow, Rule: -1, Effect: -1}},
		"a person decides": {[]effect.Effect{edits}, effect.Decision{Verdict: effect.Ask, Rule: 0, Effect: 0, Asking: []int{0}}},
		"the strictest answer wins": {
			[]effect.Effect{edits, home},
			effect.Decision{Verdict: effect.Deny, Rule: 1, Effect: 1, Forbidden: true, Asking: []int{0}},
		},
		"a part is not the whole": {
			[]effect.Effect{{Does: "delete", What: "files", Where: "system"}},
			effect.Decision{Verdict: effect.Allow, Rule: -1, Effect: -1},
		},
		"a label": {
			[]effect.Effect{production},
			effect.Decision{Verdict: effect.Ask, Rule: 3, Effect: 0, Asking: []int{3}},
		},
	} {
		if got := effect.Decide(rules, effect.Call{Effects: c.effects}); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestMatchValidate(t *testing.T) {
	good := effect.Match{
		Does:  effect.Verbs(),
		What:  effect.Nouns(),
		Where: effect.Places(),
		Label: []string{"production"},
	}
	if err := good.Validate(); err != nil {
		t.Errorf("a match of every value: %v", err)
	}

	for _, m := range []effect.Match{
		{Does: []effect.Verb{"paint"}},
		{What: []effect.Noun{"tea"}},
		{Where: []effect.Place{"moon"}},
		{Label: []string{""}},
		{Label: []string{"A"}},
	} {
		if m.Validate() == nil {
			t.Errorf("%+v was taken, and no effect can match it", m)
		}
	}
}

func TestString(t *testing.T) {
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

func TestEveryLabelCounts(t *testing.T) {
	production := effect.Match{Label: []string{"production"}}

	for _, c := range []struct {
		match  effect.Match
		labels effect.Labels
		want   effect.Verdict
	}{
		{production, "billing production web", effect.Deny},
		{production, "billing pre-production", effect.Allow},
		{production, "", effect.Allow},
	} {
		rules := []effect.Rule{{Decision: effect.Deny, Match: c.match}}
		got := effect.Decide(rules, effect.Call{Effects: []effect.Effect{{Labels: c.labels}}}).Verdict
		if got != c.want {
			t.Errorf("%+v with the labels %q: got %s, want %s", c.match, c.labels, got, c.want)
		}
	}
}

func TestLabelsMax(t *testing.T) {
	e := effect.UnknownTool()
	for count := 1; count <= effect.LabelsMax+1; count++ {
		e.Labels = e.Labels.Union(effect.Labels(fmt.Sprint(count)))
		text, _ := json.Marshal(e)
		_, err := read(t, `{"effects":[`+string(text)+`]}`)

		valid := count <= effect.LabelsMax
		if (err == nil) != valid || (e.Validate() == nil) != valid {
			t.Errorf("%d labels: Read says %v, Validate says %v; want valid = %t", count, err, e.Validate(), valid)
		}
	}
}

func FuzzLabels(f *testing.F) {
	for _, seed := range []string{`["b","a","b"]`, `["a b"]`, `[""]`, `null`, `"a"`} {
		f.Add([]byte(seed))
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		var labels, again effect.Labels
		if json.Unmarshal(text, &labels) != nil {
			return
		}

		written, _ := json.Marshal(labels)
		if err := json.Unmarshal(written, &again); err != nil || again != labels {
			t.Errorf("%q was read as %q, and then as %q: %v", text, labels, again, err)
		}
	})
}
