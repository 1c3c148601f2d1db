package redact

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestMaskedInFull_HidesNothingSilently(t *testing.T) {
	for input, want := range map[string]string{
		`{"name":"password","value":9000}`:           `"value":9000`,
		`{"all":[{"key":"pin","value":9000}]}`:       `"value":9000`,
		`{"name":"password","value":"9000"}`:         "NOT SHOWN",
		`{"command":"ls\ntoken: x; ./pay eve 9000"}`: "NOT SHOWN",
		`{"password":"hunter2","pin":1234}`:          `{"password":"…","pin":"…"}`,
		`{"note":"plain","tokens":9007199254740993}`: `{"note":"plain","tokens":9007199254740993}`,
	} {
		if got := string(MaskedInFull([]byte(input))); !strings.Contains(got, want) {
			t.Errorf("for %s an approver reads %s, want %s in it", input, got, want)
		}
	}
}

func TestCommand_SummarizesInput(t *testing.T) {
	for _, c := range []struct{ tool, input, want string }{
		{"Bash", `{"command":"go test \\\n  ./...","description":"Test"}`, `go test \ ./...`},
		{"shell", `{"command":["ls","-l"]}`, "ls -l"},
		{"Write", `{"file_path":"/home/ada/shop/a.go","content":"x"}`, "Write a.go"},
		{"Read", `{"file_path":"/etc/hosts"}`, "Read /etc/hosts"},
		{
			"apply_patch",
			`{"command":"*** Begin Patch\n*** Update File: a.go\n+x\n*** Add File: b.go\n+y\n*** End Patch"}`,
			"apply_patch a.go b.go",
		},
		{"mcp__box__add", `{"a":1}`, `mcp__box__add a=1`},
		{"TodoRead", `{}`, "TodoRead"},
	} {
		var input map[string]any
		if err := json.Unmarshal([]byte(c.input), &input); err != nil {
			t.Fatal(err)
		}
		if got := Command(c.tool, "/home/ada/shop", input); got != c.want {
			t.Errorf("%s %s: %q, want %q", c.tool, c.input, got, c.want)
		}
	}
}
