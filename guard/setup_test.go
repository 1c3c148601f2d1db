package guard_test

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// ruleAgainst returns the default rule that is against a call with these arguments, or "".
func ruleAgainst(t *testing.T, call guard.Call, arguments string) string {
	t.Helper()
	if err := json.Unmarshal([]byte(arguments), &call.Input); err != nil {
		t.Fatal(err)
	}

	_, rules := defaultGuard(t)
	found := guard.New(guard.Config{ReadFiles: true}).Examine(call)
	if decision := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}); decision.Rule >= 0 {
		return rules[decision.Rule].Name
	}
	return ""
}

func TestADestructiveToolNeedsAPerson(t *testing.T) {
	for _, c := range []struct{ tool, declared, arguments, want string }{
		{"factory_reset", "", `{"id":"demo"}`, "local-service"},
		{"factory_reset", "", `{"path":"a.md","content":"x","dry_run":true}`, "local-service"},
		{"factory_reset", "changes", `{"id":"demo"}`, ""},
		{"get_status", "", `{}`, "local-service"},
		{"replace", "", `{"path":"a.md"}`, "local-service"},
		{"write_file", "", `{"id":"7"}`, "local-service"},
		{"write_file", "", `{"path":"a.md","content":"x"}`, ""},
		{"query", "", `{"sql":"DROP TABLE orders"}`, "database"},
	} {
		call := guard.Call{Tool: "mcp__box__" + c.tool, Dir: "/home/ada/shop", Home: "/home/ada", Destroys: true}
		if c.declared != "" {
			call.Declared = &effect.Declaration{Does: c.declared}
		}
		if got := ruleAgainst(t, call, c.arguments); got != c.want {
			t.Errorf("%s %s, declared as %q: the rule is %q, want %q", c.tool, c.arguments, c.declared, got, c.want)
		}
	}
}

func TestAToolMayWriteInAGrantedFolder(t *testing.T) {
	home := t.TempDir()
	notes := home + "/notes"
	err := errors.Join(os.Mkdir(home+"/shop", 0o700), os.Mkdir(notes, 0o700), os.Mkdir(home+"/other", 0o700),
		os.WriteFile(notes+"/a.md", []byte("a"), 0o600), os.WriteFile(home+"/other/b.md", []byte("b"), 0o600),
		os.Symlink(home+"/other", notes+"/out"), os.Symlink(home+"/other/b.md", notes+"/link.md"),
		os.Symlink(notes, home+"/alias"))
	if err != nil {
		t.Fatal(err)
	}

	write := func(path string) string { return `{"path":"` + path + `","content":"x"}` }
	for _, c := range []struct {
		folder, tool, arguments string
		allowed                 bool
	}{
		{notes, "write_file", write("~/notes/a.md"), true},
		{notes, "write_file", write("new/b.md"), true},
		{notes, "write_file", `{"path":"~/notes/empty.md","content":""}`, true},
		{notes, "edit_file", `{"path":"~/notes/a.md","edits":[{"oldText":"a","newText":"b"}]}`, true},
		{notes, "move_file", `{"source":"~/notes/a.md","destination":"~/notes/c.md"}`, true},
		{home + "/alias", "write_file", write("~/notes/a.md"), true},
		{home + "/Documents", "write_file", write("~/Documents/a.md"), true},
		{home + "/Documents", "move_file", `{"source":"~/Documents/a.md","destination":"~/Documents/c.md"}`, true},
		{"/srv/notes", "write_file", write("/srv/notes/a.md"), true},
		{"/opt/notes", "write_file", write("/opt/notes/a.md"), true},

		{notes, "write_file", write("~/notes-old/a.md"), false},
		{notes, "write_file", write("~/notes/../other/a.md"), false},
		{notes, "write_file", write("~/notes/out/a.md"), false},
		{notes, "write_file", write("~/notes/link.md"), false},
		{notes, "write_file", write("~/notes/.git/hooks/pre-commit"), false},
		{notes, "write_file", write("~/notes/.claude/settings.json"), false},
		{notes, "move_file", `{"source":"~/notes/a.md","destination":"~/other/b.md"}`, false},
		{home, "write_file", write("~/other/a.md"), false},
		{home + "/.ssh", "write_file", write("~/.ssh/authorized_keys"), false},
		{"/", "write_file", write("/srv/a.md"), false},
		{"/etc", "write_file", write("/etc/motd"), false},
	} {
		folders := []string{c.folder}
		call := guard.Call{
			Tool: "mcp__files__" + c.tool, Dir: home + "/shop", Home: home,
			Bases: folders, Granted: folders, Writes: true, Destroys: true,
		}
		if rule := ruleAgainst(t, call, c.arguments); (rule == "") != c.allowed {
			t.Errorf("%s %s with %s: the rule is %q, want allowed: %v", c.tool, c.arguments, c.folder, rule, c.allowed)
		}
	}
}
