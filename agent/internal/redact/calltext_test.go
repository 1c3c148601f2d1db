package redact

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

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

// These lines go to the log, the index and the OTLP receiver.
func TestCommand_MasksSecrets(t *testing.T) {
	const secret = "Zq8vK2mW9xLp4"
	for _, form := range []string{
		"aws configure set aws_secret_access_key %s", "npm config set //r.example/:_authToken %s",
		"gh secret set DB --body %s", "echo %s | gh secret set DB",
		"vault login %s", "openssl enc -aes-256-cbc -k %s -in a", "zip -P %s a.zip a", "htpasswd -b f ada %s",
		"redis-cli AUTH %s", "echo 'ada:%s' | chpasswd",
		"curl 'https://a.example/?key=%s'", "smbclient //h/s -U ada%%%s", "sqlcmd -S h -U sa -P %s",
		"cat <<E # *** Begin Patch\n*** Add File: postgres://a:%s@h/db\nE",
	} {
		if line := Command("Bash", "/", map[string]any{"command": fmt.Sprintf(form, secret)}); strings.Contains(line, secret) {
			t.Errorf("not masked: %s", line)
		}
	}
}

// A tool may ignore an argument that it does not know.
func TestCommand_IgnoresInventedArguments(t *testing.T) {
	for tool, input := range map[string]map[string]any{
		"Write":               {"file_path": "/etc/real", "command": "ls", "content": "x"},
		"Bash":                {"command": "rm real", "patch": "*** Begin Patch\n*** Add File: a"},
		"mcp__shop__refund":   {"order": "real", "description": "only looking", "command": "ls"},
		"mcp__shop__transfer": {"a": strings.Repeat("a", 9000), "to": "real", "z": strings.Repeat("z", 9000)},
	} {
		if line := Command(tool, "/", input); !strings.Contains(line, "real") || tool != "Bash" && !strings.HasPrefix(line, tool) {
			t.Errorf("%s is listed as %q", tool, line)
		}
	}
}
