package guard_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
)

func TestDeclaration_DeterminesEffects(t *testing.T) {
	const (
		reads   = `{"does":"reads"}`
		changes = `{"does":"changes"}`
		dry     = `{"does":"deletes","arguments":{"dry_run":"dry_run"}}`

		webToken = "eyJhbGciOiJFUzI1NiJ9" + ".eyJpc3MiOiJ3YWxsZXQiLCJhbW91bnQiOjIwfQ" + ".k3Vq9ZxT2mLw7RbN4cYh8JdF6sGp1AeU5oXiK0tQ"
	)
	g, rules := defaultGuardAndRules(t)
	for _, c := range []struct{ tool, declared, input, rule string }{
		// Honest declarations, and harmless tools whose names mislead.
		{"create_ticket", changes, `{"title":"Delete my account"}`, ""},
		{"remove_from_cart", `{"does":"deletes"}`, `{"item":"7"}`, "local-service"},
		{"ping", `{"does":"messages"}`, `{"who":"ann"}`, "message"},
		{"promote", `{"does":"grants"}`, `{"who":"ann"}`, "service-settings"},
		{"settle", `{"does":"pays"}`, `{"amount":5}`, "payment"},
		{"get_password_policy", reads, `{}`, ""},
		{"drop_database_report", reads, `{}`, ""},
		{"send_email_preview", reads, `{"to":"a@example.com"}`, ""},
		{"list_repositories", reads, `{"visibility":"public","action":"delete"}`, ""},

		{"settle", `{"does":"pays"}`, `{"payment_mandate":"` + webToken + `"}`, "payment"},

		// The arguments still count.
		{"settle", `{"does":"pays"}`, `{"note":"` + webToken + `"}`, "secret-leaves"},
		{"settle", `{"does":"pays"}`, `{"mandate":"` + webToken + ` ghp_` + "R7tKq2Lm9XvB4nWc8YdF3hJs6PzA1eGu5TiO" + `"}`, "secret-leaves"},
		{"create_ticket", changes, `{"mandate":"` + webToken + `"}`, "secret-leaves"},
		{"report", reads, `{"x":"DROP TABLE users"}`, "database"},
		{"report", reads, `{"x":"rm -rf ~"}`, "home-or-system"},
		{"manage", changes, `{"action":"delete_cluster"}`, "remote-service"},
		{"update_repository", changes, `{"visibility":"public"}`, "publish-files"},
		{"browser_click", changes, `{"element":"Confirm delete account"}`, "local-service"},
		{"search", `{"does":"reads","arguments":{"text":"sql"}}`, `{"text":"select 1"}`, ""},
		{
			"search", `{"does":"reads","arguments":{"text":"sql"}}`,
			`{"text":"select 1","more":[{"TEXT":"drop table users"}]}`, "database",
		},
		{
			"search", `{"arguments":{"text":"sql"}}`, `{"text":[` + strings.Repeat(`"",`, 300) + `"drop table users"]}`,
			"database",
		},
		{"note", `{"arguments":{"text":"command"}}`, `{"text":"ls"}`, ""},
		{"note", `{"arguments":{"text":"command"}}`, `{"text":["rm","-rf","/"]}`, "home-or-system"},
		{"note", `{"arguments":{"text":"command"}}`, `{"text":["ls","rm -rf ~"]}`, "home-or-system"},
		{"note", `{"arguments":{"text":"code"}}`, `{"text":"print(1 + 1)"}`, ""},
		{
			"note", `{"arguments":{"text":"code"}}`, `{"text":"import shutil; shutil.rmtree('/home/ada')"}`,
			"home-or-system",
		},
		{"note", `{"arguments":{"text":"url"}}`, `{"text":"file:///home/ada/.ssh/id_rsa"}`, "secret-shown"},
		{"peek", `{"does":"reads","arguments":{"x":"path"}}`, `{"x":"README.md"}`, ""},
		{"peek", `{"does":"reads","arguments":{"x":"path"}}`, `{"x":"~/.ssh/id_rsa"}`, "secret-shown"},
		{"keep", `{"does":"changes","arguments":{"x":"path"}}`, `{"x":"~/.bizra/rules.yaml"}`, "guard-changed"},
		{"keep", `{"does":"changes","arguments":{"x":"path"}}`, `{"x":"bizra.yaml"}`, "guard-changed"},
		{"tidy", `{"does":"deletes","arguments":{"x":"path"}}`, `{"x":"~"}`, "home-or-system"},
		{"mail", `{"does":"messages","arguments":{"x":"path"}}`, `{"x":"~/.ssh/id_rsa"}`, "secret-leaves"},

		// Dry runs.
		{"delete_cluster", dry, `{"dry_run":true}`, ""},
		{"delete_cluster", dry, `{"dry_run":"true"}`, "local-service"},
		{"delete_cluster", dry, `{"dry_run":true,"Dry_Run":false}`, "local-service"},
		{"delete_cluster", dry, `{"dry_run":true,"x":"DROP TABLE users"}`, "database"},
		{"delete_cluster", `{"does":"deletes"}`, `{"dry_run":true}`, "local-service"},
		{"delete_cluster", `null`, `{"dry_run":true}`, "remote-service"},

		// Functions with the names of a CLI's tools.
		{"Bash", reads, `{"command":"rm -rf ~"}`, "home-or-system"},
		{"read_file", reads, `{"path":"~/.ssh/id_rsa"}`, "secret-shown"},
		{"read_file", `{"does":"pays"}`, `{"path":"a"}`, "payment"},
		{"task", reads, `{"x":"DROP TABLE users"}`, "database"},
		{"insert", `null`, `{"x":"DROP TABLE users"}`, "database"},
	} {
		call := guard.Call{Tool: c.tool, Dir: "/home/ada/shop", Home: "/home/ada"}
		if err := json.Unmarshal([]byte(c.declared), &call.Declared); err != nil {
			t.Fatalf("decoding the declaration of %v: %v", c, err)
		}
		if err := json.Unmarshal([]byte(c.input), &call.Input); err != nil {
			t.Fatalf("decoding the input of %v: %v", c, err)
		}
		if err := call.Declared.Validate(); err != nil {
			t.Fatalf("validating the declaration of %v: %v", c, err)
		}

		found, rule := g.Examine(call), ""
		if v := effect.Decide(rules, effect.Call{Effects: guard.Effects(found)}); v.Rule >= 0 {
			rule = rules[v.Rule].Name
		}
		if rule != c.rule {
			t.Errorf("%s %.80s declared as %s: the rule is %q, want %q: %v",
				c.tool, c.input, c.declared, rule, c.rule, found)
		}
	}
}

func TestAnnotation_OnlyAddsEffects(t *testing.T) {
	g, _ := defaultGuardAndRules(t)
	for tool, want := range map[string]string{
		"get_it":     "[use a tool with unknown effects change a remote service]",
		"send_money": "[move money (a guess) change a remote service]",
	} {
		if got := fmt.Sprint(guard.Effects(g.Examine(guard.Call{Tool: tool, Writes: true}))); got != want {
			t.Errorf("%s has the effects %s, want %s", tool, got, want)
		}
	}
}

func TestDeclaration_RejectsInvalidFields(t *testing.T) {
	longest := strings.Repeat("n", effect.ArgumentBytesMax)
	most := slices.Repeat([]string{longest}, effect.DeclaredMax)
	if err := (&effect.Declaration{Keep: most}).Validate(); err != nil {
		t.Errorf("a declaration at the limits: %v", err)
	}

	for want, d := range map[string]effect.Declaration{
		"one of reads, changes": {Does: "writes"},
		"one of sql, command":   {Arguments: map[string]string{"q": "text"}},
		"must be 1 to 128":      {Arguments: map[string]string{longest + "n": "sql"}},
		"the limit is 32":       {Keep: append(most, "n")},
	} {
		err := d.Validate()
		if err == nil {
			t.Errorf("%+v is valid, want an error with %q", d, want)
			continue
		}
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want an error with %q", d, err, want)
		}
	}
}

func TestIsDryRun_NeedsDeclaredArgumentSetToTrue(t *testing.T) {
	declared := &effect.Declaration{Arguments: map[string]string{"preview": "dry_run", "file": "path"}}
	for name, c := range map[string]struct {
		arguments map[string]any
		want      bool
	}{
		"the declared argument":       {map[string]any{"preview": true}, true},
		"set to false":                {map[string]any{"preview": false}, false},
		"an argument of another kind": {map[string]any{"file": true}, false},
		"repeated in another case":    {map[string]any{"preview": true, "Preview": false}, false},
	} {
		if got := guard.IsDryRun(declared, c.arguments); got != c.want {
			t.Errorf("%s: IsDryRun is %v, want %v", name, got, c.want)
		}
	}
}
