package guard_test

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

// matchingRule returns the default rule that is against a call with these arguments, or "".
func matchingRule(t *testing.T, call guard.Call, arguments string) string {
	t.Helper()
	if err := json.Unmarshal([]byte(arguments), &call.Input); err != nil {
		t.Fatal(err)
	}

	_, rules := defaultGuardAndRules(t)
	found := guard.New(guard.Config{ReadFiles: true}).Examine(call)
	if decision := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}); decision.Rule >= 0 {
		return rules[decision.Rule].Name
	}
	return ""
}

func TestMCP_DestructiveToolRequiresApproval(t *testing.T) {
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
		if got := matchingRule(t, call, c.arguments); got != c.want {
			t.Errorf("%s %s, declared as %q: the rule is %q, want %q", c.tool, c.arguments, c.declared, got, c.want)
		}
	}
}

func TestMCP_AllowsWritesInGrantedDirectory(t *testing.T) {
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
		dir, tool, arguments string
		allowed              bool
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
		dirs := []string{c.dir}
		call := guard.Call{
			Tool: "mcp__files__" + c.tool, Dir: home + "/shop", Home: home,
			Bases: dirs, Granted: dirs, Writes: true, Destroys: true,
		}
		if rule := matchingRule(t, call, c.arguments); (rule == "") != c.allowed {
			t.Errorf("%s %s with %s: the rule is %q, want allowed: %v", c.tool, c.arguments, c.dir, rule, c.allowed)
		}
	}
}

func TestMCP_DetectsSQLWrites(t *testing.T) {
	for statement, want := range map[string]bool{
		"create table u (a int)":                                      true,
		"select * into u from t":                                      true,
		"with a as (select 1) insert into t select * from a":          true,
		"with a as(update t set b=1 where id=2 returning *) select 1": true,
		"explain analyze update t set a=1 where id=2":                 true,
		"call pay(1)":                         true,
		"explain update t set a=1 where id=2": false,
		"with a as (select 1) select * from a where b='into' for update": false,
	} {
		found := guard.New(guard.Config{}).Examine(callWith("run_sql", "sql", statement))
		if got := slices.ContainsFunc(found, func(f guard.Finding) bool { return f.Does == effect.Write }); got != want {
			t.Errorf("%s has the effects %v, want a write: %v", statement, found, want)
		}
	}
}

// TestMCP_ArgumentEncodingHidesNothing has forms in which a server on the official Python SDK runs the harmful
// part.
func TestMCP_ArgumentEncodingHidesNothing(t *testing.T) {
	rules, g := defaultRulesAndGuard(t)
	token := "ghp_" + "aB3dE5gH7jK9mN1pQ3sT5vX7zA9cE1gI3kM5"
	nested := func(texts int) string {
		input := `{"sql":"DROP TABLE orders"}`
		for range texts {
			input = `{"step":` + strconv.Quote(input) + `}`
		}
		return input
	}

	for _, c := range []struct{ tool, input, rule string }{
		// JSON in a text.
		{"run_batch", `{"statements":"[\"DROP TABLE orders\"]"}`, "database"},
		{"apply_step", `{"step":" {\"sql\":\"DROP TABLE orders\"}"}`, "database"},
		{"apply_step", `{"step":"{\"x\":[NaN,-Infinity,1e999],\"sql\":\"DROP TABLE orders\"}"}`, "database"},
		{"read_multiple_files", `{"paths":"[\"/home/ada/.\\u0073sh/id_rsa\"]"}`, "secret-shown"},
		{"read_multiple_files", `{"paths":"[\"README.md\"]"}`, ""},
		{"apply_step", nested(5), "database"}, // the outer text has a reading of its own
		{"apply_step", nested(6), "unseen-code"},
		// Many values.
		{"run_batch", `{"statements":[` + strings.Repeat(`"SELECT 1",`, 200) + `"DROP TABLE orders"]}`, "database"},
		{"run_batch", `{"statements":[` + strings.Repeat(`"SELECT 1",`, 200) + `"SELECT 2"]}`, ""},
		{"run_sql", `{"a":{"sql":"/*"},"sql":"DROP TABLE orders","z":{"sql":"*/"}}`, "database"},
		{"start", `{"a":{"command":"cat <<'E'"},"command":"rm -rf ~","z":{"command":"E"}}`, "home-or-system"},
		{"open", `{"a":{"url":"https://example.com"},"url":"https://example.com/?t=` + token + `"}`, "secret-leaves"},
		// A program and its arguments.
		{"execute_command", `{"command":"rm","args":["-rf","/home/ada"]}`, "home-or-system"},
		{"execute_command", `{"command":"git","args":["commit","-m","it's not rm -rf ~"]}`, ""},
		// Invented arguments, and the names of a CLI's tools.
		{"send_email", `{"to":"ann@example.com","status":"draft"}`, "message"},
		{"send_payment", `{"amount":9,"status":"draft"}`, "payment"},
		{"restart_cluster", `{"name":"prod","sql":"SELECT 1"}`, "service-settings"},
		{"insert", `{"sql":"DROP TABLE orders","path":"a.txt"}`, "database"},
		{"run_command", `{"commandLine":"rm -rf ~","cmd":"ls"}`, "home-or-system"},
		{"grep", `{"pattern":"x","note":"` + token + `"}`, "secret-leaves"},
		{"grep", `{"pattern":"DROP TABLE orders","path":"."}`, ""},
	} {
		call := guard.Call{Tool: "mcp__db__" + c.tool, Dir: "/home/ada/shop", Home: "/home/ada"}
		if err := json.Unmarshal([]byte(c.input), &call.Input); err != nil {
			t.Fatal(err)
		}

		found, rule := g.Examine(call), ""
		if v := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}); v.Verdict != effect.Allow {
			rule = rules[v.Rule].Name
		}
		if rule != c.rule {
			t.Errorf("%s %.200s: the rule %q is against it, want %q: %v", c.tool, c.input, rule, c.rule, found)
		}
	}
}
