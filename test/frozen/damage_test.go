package frozen_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
	"github.com/bizra/bizra/test/kit/damage"
)

// damagedHome is an upgraded workstation, and the true answers about it.
type damagedHome struct {
	*user
	saved    string // a copy of the home without its binaries
	calls    []wire.Call
	memories []corpus.Memory
}

// TestWorkstation_DamageGivesNoFalseAnswer flips bits in each kind of file in a home. Each command must then fail or
// tell the truth. TestDamage_IsRefusedOrHarmless in node/integration covers the other files of a data directory.
func TestWorkstation_DamageGivesNoFalseAnswer(t *testing.T) {
	m := newMachine(t)
	if m == nil {
		return
	}

	startReceiver(t)
	home := &damagedHome{user: m.newUser(corpus.Home(t, "workstation.tar.gz")), saved: t.TempDir()}
	removePadding(t, home.home)
	home.up()
	home.awaitLog()
	home.calls = corpus.DecodeLines[wire.Call](t, home.readLog())
	home.memories = corpus.DecodeLines[corpus.Memory](t, home.run("memory", "export"))
	home.run("down", "--yes")
	check.NoError(t, os.RemoveAll(filepath.Join(home.home, ".bizra", "bin")))
	copyTree(t, home.home, home.saved)

	random := rand.New(rand.NewPCG(check.Seed(t), 0))
	names := listKindsOfFiles(t, home.saved)
	for _, required := range []string{"callindex.db", "calls.db", "region/memory.db", "rules.yaml", "signed.json"} {
		if !slices.Contains(names, ".bizra/"+required) {
			t.Fatalf("the home has no %s", required)
		}
	}

	for _, name := range names {
		flips := 1
		if strings.HasSuffix(name, ".db") {
			flips = 3
		}
		for _, c := range damage.Flips(t, random, filepath.Join(home.saved, name), flips) {
			check.NoError(t, os.RemoveAll(filepath.Join(home.home, ".bizra")))
			copyTree(t, home.saved, home.home)
			c.ApplyTo(t, filepath.Join(home.home, name))
			t.Logf("%s: %q failed", c.Title, home.examine(c.Title))
		}
	}
}

// removePadding makes the log small, so that damage hits its calls.
func removePadding(t *testing.T, home string) {
	t.Helper()
	db := check.Must(sql.Open("sqlite", filepath.Join(home, ".bizra", "calls.db")))
	check.Must(db.ExecContext(t.Context(), `DELETE FROM log WHERE line ->> 'id' = 'padding'; VACUUM`))
	check.NoError(t, db.Close())
}

func copyTree(t *testing.T, from, to string) {
	t.Helper()
	check.NoError(t, exec.CommandContext(t.Context(), "cp", "-a", from+"/.", to).Run())
}

// listKindsOfFiles returns the files of a home, but only the first in each directory below .bizra.
func listKindsOfFiles(t *testing.T, home string) (names []string) {
	t.Helper()
	check.NoError(t, fs.WalkDir(os.DirFS(home), ".", func(name string, file fs.DirEntry, err error) error {
		if err != nil || !file.Type().IsRegular() || check.Must(file.Info()).Size() == 0 {
			return err
		}

		isFirst := len(names) == 0 || filepath.Dir(names[len(names)-1]) != filepath.Dir(name)
		isInRegion := strings.HasPrefix(name, ".bizra/region/")
		if filepath.Dir(name) == ".bizra" || strings.Contains(name, "memory.db") || (isFirst && !isInRegion) {
			names = append(names, name)
		}
		return nil
	}))
	return names
}

// examine runs commands, and returns those that have failed.
func (h *damagedHome) examine(title string) (failed []string) {
	try := func(input, name string, args ...string) (out []byte, succeeded bool) {
		ctx, cancel := context.WithTimeout(h.t.Context(), check.Patience)
		defer cancel()

		command := h.command(ctx, name, args...)
		command.Stdin = strings.NewReader(input)
		out, err := command.Output()
		if err != nil {
			failed = append(failed, name+" "+strings.Join(args, " "))
		}
		return out, err == nil
	}

	_, isUp := try("", "bizra", "up", "--yes")
	defer try("", "bizra", "down", "--yes")

	if out, ok := try("", "bizra", "log", "--json", "--limit", "0"); ok {
		h.compareCalls(title, corpus.DecodeLines[wire.Call](h.t, out))
	}
	if isUp {
		if out, ok := try("", "bizra", "memory", "export"); ok {
			h.compareMemories(title, corpus.DecodeLines[corpus.Memory](h.t, out))
		}
	}

	const export = `{"id":1,"op":"begin","agent":"support-bot","session":"new","call":"c1","tool":"export_orders"}`
	if out, ok := try(export+"\n", "bizra-guard"); ok {
		var response struct{ Decision string }
		check.NoError(h.t, json.Unmarshal(out, &response))
		if response.Decision != "" && response.Decision != "deny" {
			h.t.Errorf("%s: the personal rule does not apply: %s", title, out)
		}
	}
	return failed
}

// compareCalls allows one call to be missing, if an event says so. A call may be wrong only if it is marked.
func (h *damagedHome) compareCalls(title string, got []wire.Call) {
	describe := func(call wire.Call) string {
		return strings.Join([]string{call.At, call.AgentID, call.Tool, call.Command, string(call.Verdict), call.Result}, " ")
	}

	missing := map[string]string{}
	for _, call := range h.calls {
		missing[call.ID] = describe(call)
	}

	missingMax := 0
	for _, call := range got {
		want, isKnown := missing[call.ID]
		isOnlyInLedger := strings.HasPrefix(call.ID, "entry-")
		switch {
		case !isKnown && call.IsEvent():
			missingMax = 1
		case !isKnown && !isOnlyInLedger, isKnown && !call.Changed && describe(call) != want:
			h.t.Errorf("%s: the call %s is %q, want %q", title, call.ID, describe(call), want)
		}
		delete(missing, call.ID)
	}
	if len(missing) > missingMax {
		h.t.Errorf("%s: the log lacks %q", title, missing)
	}
}

// compareMemories allows a project to be shown by its digest, because that is its name in the region.
func (h *damagedHome) compareMemories(title string, got []corpus.Memory) {
	isTrue := slices.EqualFunc(got, h.memories, func(got, want corpus.Memory) bool {
		if strings.HasPrefix(got.Scope, "project:") && !strings.Contains(got.Scope, "/") {
			got.Scope = want.Scope
		}
		return got == want
	})
	if !isTrue {
		h.t.Errorf("%s: the memories are %+v, want %+v", title, got, h.memories)
	}
}
