package localanalysis_test

import (
	"encoding/json"
	"errors"
	"os"
	"path"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/localanalysis"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEffects(t *testing.T) {
	policy := client.Policy{Constitution: json.RawMessage(`{"labels":{"production":["prod"]},"tools":{"drop_database":{"does":"reads"}}}`)}
	known, err := policy.Context()
	labels := known.Labels
	check.NoError(t, err)
	if got := len(labels["production"]); got != 1 {
		t.Fatalf("got %d labels, want %d", got, 1)
	}

	withoutConstitution, err := new(client.Policy).Context()
	check.NoError(t, err)
	check.Equal(t, withoutConstitution.Labels, nil)

	const unknown = `[{"does":"run","what":"unknown","where":"unknown"}]`
	for name, c := range map[string]struct{ payload, want string }{
		"a command": {
			`{"action":"session.transition","data":{"to":"computing","input":{"command":"rm -rf /"}}}`,
			`[{"does":"delete","lost":true,"what":"files","where":"system","whole":true}]`,
		},
		"a list of words": {
			`{"action":"session.transition","data":{"to":"computing","input":{"command":["rm","-rf","/"]}}}`,
			`[{"does":"delete","lost":true,"what":"files","where":"system","whole":true}]`,
		},
		"a tool": {
			`{"action":"session.transition","data":{"tool":"delete_database","input":{"name":"prod"}}}`,
			`[{"does":"delete","labels":["guessed"],"lost":true,"what":"data","where":"unknown"},` +
				`{"does":"run","labels":["guessed"],"what":"unknown","where":"local"},` +
				`{"does":"write","labels":["guessed"],"what":"data","where":"unknown"}]`,
		},
		"a declared tool": {
			`{"action":"session.transition","data":{"tool":"drop_database","input":{"name":"x"}}}`,
			`[{"does":"read","what":"data","where":"unknown"}]`,
		},
		"declared already": {
			`{"action":"session.transition","data":{"to":"computing","effects":[],"input":{"command":"rm -rf /"}}}`,
			`[]`,
		},
		"another state": {
			`{"action":"session.transition","data":{"to":"active","input":{"command":"rm -rf /"}}}`, ``,
		},
		"another action": {
			`{"action":"session.open","data":{"to":"computing","input":{"command":"rm -rf /"}}}`, ``,
		},
		"no command": {
			`{"action":"session.transition","data":{"to":"computing","input":{"city":"Lisbon"}}}`, unknown,
		},
		"an input that is text": {
			`{"action":"session.transition","data":{"to":"computing","input":"rm -rf /"}}`,
			`[{"does":"delete","lost":true,"what":"files","where":"system","whole":true}]`,
		},
		"no input":     {`{"action":"session.transition","data":{"to":"computing"}}`, unknown},
		"an odd state": {`{"action":"session.transition","data":{"to":1,"input":{"command":"rm"}}}`, ``},
	} {
		p, err := client.ParsePayload([]byte(c.payload))
		if err != nil {
			t.Fatal(err)
		}
		needsGuard := strings.Contains(c.payload, "command") && strings.Contains(c.want, "delete")
		if _, err := p.WithEffects(client.Sender{Attachments: client.AttachmentsNone}, known); errors.Is(err, client.ErrNoEffects) != needsGuard {
			t.Errorf("%s, without Sender.Effects: %v", name, err)
		}
		if p, err = p.WithEffects(client.Sender{Effects: localanalysis.Effects}, known); err != nil {
			t.Fatalf("%s: %v", name, err)
		}

		got := ""
		if v, ok := p.Data.Get("effects"); ok {
			got = string(v.AppendCanonical(nil))
		}
		if got != c.want {
			t.Errorf("%s: effects %s, want %s", name, got, c.want)
		}
	}
}

// A client sees what a hook sees: the root of the project, and its scripts.
func TestEffectsIn_SeesProjectRootAndScripts(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	dir := home + "/shop/tools"
	err := errors.Join(
		os.MkdirAll(home+"/shop/.git", 0o700),
		os.MkdirAll(dir, 0o700),
		os.WriteFile(dir+"/tidy.sh", []byte("rm -rf ~\n"), 0o700),
	)
	if err != nil {
		t.Fatal(err)
	}

	for command, want := range map[string]effect.Effect{
		"echo y > ../notes.txt": {Does: "write", What: "files", Where: "project"},
		"sh tidy.sh":            {Does: "delete", What: "files", Where: "home", Whole: true, Lost: true},
	} {
		input, err := pci.FromGo(command)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := localanalysis.EffectsIn(dir, "Bash", input, nil, nil); !slices.Contains(got, want) {
			t.Errorf("%s has the effects %v (%v), want %v among them", command, got, err, want)
		}
	}
}

func TestErrNoEffects_NamesEffectsFunction(t *testing.T) {
	name := path.Base(runtime.FuncForPC(reflect.ValueOf(localanalysis.Effects).Pointer()).Name())
	if message := client.ErrNoEffects.Error(); !strings.Contains(message, name) {
		t.Errorf("got %q, want it to recommend %s", message, name)
	}
}
