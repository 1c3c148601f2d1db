package memory

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMemory_OnlyPersonLinksProjects(t *testing.T) {
	check.E2E(t)

	node, workstation := startRegionWithHome(t)
	desktop, err := homedir.Open(t.TempDir())
	check.NoError(t, err)
	check.NoError(t, desktop.Configure(func(c *settings.Config) { c.Nodes = []string{node.URL} }))

	first, second := New(workstation, "a", "/shop"), New(desktop, "b", "/clone")
	shared := mustRemember(t, first, Note{Text: "port 80"})
	earlier := mustRemember(t, second, Note{Text: "tabs"})
	scopes, err := first.ProjectScopes()
	check.NoError(t, err)

	if err := second.Link(t.Context(), scopes[0]); err == nil || !strings.Contains(err.Error(), "only the user can") {
		t.Fatalf("an agent that links its project gets %v, want that only the user can", err)
	}
	if found, err := New(workstation, "a", "/other").Recall(t.Context(), "", 0, "project:/shop"); err == nil {
		t.Errorf("an agent that names another folder gets %+v, want an error", found)
	}
	wantRecalled(t, second, "tabs")

	check.NoError(t, OfPerson(desktop, "/clone").Link(t.Context(), scopes[0]))
	mustRemember(t, second, Note{Text: "port 81", Replaces: shared.ID})
	mustRemember(t, second, Note{Text: "spaces", Replaces: earlier.ID})
	mustRemember(t, second, Note{Text: "new"})
	wantRecalled(t, second, "new", "spaces", "port 81")
	wantRecalled(t, first, "new", "port 81")

	check.NoError(t, OfPerson(desktop, "/third").Link(t.Context(), "/clone"))
	wantRecalled(t, New(desktop, "b", "/third"), "new", "port 81")
}

func TestMemory_PersonReadsAndErasesMoreThanOnePage(t *testing.T) {
	check.E2E(t)

	const count = wire.MemoriesMax + 5
	memories := []wire.Memory{{Text: "expired", Until: 1}, {Text: "replaced", ReplacedBy: "x"}, {Text: "fact 0"}}
	for i := range count {
		memories = append(memories, wire.Memory{Text: fmt.Sprint("fact ", i)})
	}

	_, home := startRegionWithHome(t)
	person := OfPerson(home, "/shop")
	got, err := person.Import(t.Context(), memories, "", nil)
	if want := (Imported{Stored: count, Known: 1, Skipped: 2}); err != nil || got != want {
		t.Fatalf("import: %+v, %v; want %+v", got, err, want)
	}
	mustRemember(t, person, Note{Text: "tabs", Scope: ScopePerson})

	if found, err := person.Recall(t.Context(), "fact", count-1); len(found) != count-1 {
		t.Errorf("a search finds %d memories (%v), want %d", len(found), err, count-1)
	}
	if _, err := New(home, "a", "/shop").Recall(t.Context(), "", count); err == nil {
		t.Error("an agent gets more than a page")
	}

	owned, err := person.Owned(t.Context(), ScopeProject)
	if len(owned) != count || owned[0].Text != "fact 0" {
		t.Fatalf("the person owns %d memories (%v), want %d, oldest first", len(owned), err, count)
	}
	check.NoError(t, person.ForgetAll(t.Context(), owned))
	wantRecalled(t, person, "tabs")
}

func TestParseExport_ReportsLineOfError(t *testing.T) {
	tooLong := `{"text":"` + strings.Repeat("a", exportLineBytesMax) + `"}`
	for _, line := range []string{"words", "null", `{"note":"a"}`, `{"text":"cut`, tooLong} {
		got, err := ParseExport(strings.NewReader("{\"text\":\"a\"}\r\n\n" + line))
		if got != nil || err == nil || !strings.Contains(err.Error(), "line 3") {
			t.Errorf("%.20s gives %+v, %v; want only an error about line 3", line, got, err)
		}
	}
}

func FuzzParseExport(f *testing.F) {
	f.Add(`{"text":"a","scope":"project:~/shop","until":"2030-01-01T00:00:00Z"}` + "\n\n" + `{"id":"b"}`)
	f.Fuzz(func(t *testing.T, file string) {
		once, err := ParseExport(strings.NewReader(file + "\n"))
		twice, _ := ParseExport(strings.NewReader(file + "\n" + file + "\n"))
		if len(twice) != 2*len(once) {
			t.Errorf("the file has %d memories (%v), and twice the file has %d", len(once), err, len(twice))
		}
	})
}

func TestParseExport_RejectsTooManyMemories(t *testing.T) {
	_, err := ParseExport(strings.NewReader(strings.Repeat(`{"text":"a"}`+"\n", importedMax+1)))
	if err == nil || !strings.Contains(err.Error(), "split it") {
		t.Errorf("a file with %d memories: %v, want the advice to split it", importedMax+1, err)
	}
}
