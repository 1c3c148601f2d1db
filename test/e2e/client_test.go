package e2e

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/program"
	"github.com/bizra/bizra/test/kit/workload"
)

func TestHTTP_AcceptsNonGoClients(t *testing.T) {
	t.Parallel()
	r := bootstrapRegion(t)
	var record workload.Record
	agent := r.Agent("polyglot", &record, r.Voters[0])
	t.Run("as json.dumps writes", func(t *testing.T) { submitPythonStyleJSON(t, r, agent) })
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Log("there is no python3 here: its part is left to the twin of json.dumps")
		return
	}

	t.Run("python", func(t *testing.T) { submitWithPython(t, r, agent, python) })
	t.Run("python as a program", func(t *testing.T) { runPythonExample(t, r, agent, python) })
}

// submitPythonStyleJSON submits an envelope in the format of Python's json.dumps: with spaces, unsorted fields, and
// escapes for all non-ASCII characters.
func submitPythonStyleJSON(t *testing.T, r *Region, agent *workload.Agent) {
	opened := mustAck(t, agent, workload.OpenStep(r.Name, "dumps"))
	env, err := agent.Sign(workload.Step{Action: "session.transition", Head: opened.Receipt.Head, Data: map[string]any{
		"session": "dumps",
		"tool":    "naïve_😀_\"quoted\"_\\_/_\x7f",
		"reason":  "naïve 😀 \u2028 \"quoted\" \\ / \x7f \t",
		"input":   1e-7,
		"effects": []any{map[string]any{"does": "run", "what": "code", "where": "project"}},
		"meta": map[string]any{
			"description": "π",
			"zeta":        1,
			"Alpha":       []any{1.5, -0.25, true, nil},
			"π":           "ü",
		},
	}})
	if err != nil {
		t.Fatal(err)
	}

	encoded := dumps(t, env.Canonical())
	if bytes.Equal(encoded, env.Canonical()) || !bytes.Contains(encoded, []byte(`": `)) || !bytes.Contains(encoded, []byte(`\ud83d\ude00`)) || !isASCII(encoded) {
		t.Fatalf("this is not how json.dumps writes: %s", encoded)
	}

	status, answer := post(t, r.Voters[1], "application/json; charset=utf-8", encoded)
	var got outcome.Receipt
	if err := json.Unmarshal(answer, &got); err != nil {
		t.Fatal(err)
	}

	digest := env.Digest()
	if status != http.StatusOK || !got.Accepted() || got.Digest != hex.EncodeToString(digest[:]) || got.State != "computing" {
		t.Fatalf("answered %d %+v", status, got)
	}

	acked := workload.Acked{Envelope: env, Receipt: got}
	checkVoters(t, r.Voters, []workload.Acked{opened, acked})
}

func isASCII(b []byte) bool {
	return !slices.ContainsFunc(b, func(c byte) bool { return c >= 0x80 })
}

// dumps imitates Python's json.dumps: ", " and ": " as separators, fields not in canonical order (here reversed),
// escapes for all non-ASCII characters, numbers unchanged.
func dumps(t *testing.T, canonical []byte) []byte {
	t.Helper()
	v, err := pci.Parse(canonical, pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return appendDumped(nil, v)
}

func appendDumped(b []byte, v pci.Value) []byte {
	switch v.Kind() {
	case pci.ObjectKind:
		b = append(b, '{')
		fields := v.Fields()
		slices.Reverse(fields)
		for i, m := range fields {
			if i > 0 {
				b = append(b, ", "...)
			}
			b = append(appendDumpedString(b, m.Name), ": "...)
			b = appendDumped(b, m.Value)
		}
		return append(b, '}')
	case pci.ArrayKind:
		b = append(b, '[')
		for i, e := range v.Elems() {
			if i > 0 {
				b = append(b, ", "...)
			}
			b = appendDumped(b, e)
		}
		return append(b, ']')
	case pci.StringKind:
		return appendDumpedString(b, v.String())
	default:
		return v.AppendCanonical(b)
	}
}

func appendDumpedString(b []byte, s string) []byte {
	b = append(b, '"')
	for _, unit := range utf16.Encode([]rune(s)) {
		switch c := rune(unit); {
		case c == '"' || c == '\\':
			b = append(b, '\\', byte(c))
		case c == '\n' || c == '\r' || c == '\t' || c == '\b' || c == '\f':
			b = append(b, '\\', map[rune]byte{'\n': 'n', '\r': 'r', '\t': 't', '\b': 'b', '\f': 'f'}[c])
		case c >= ' ' && c < 0x7f || c == 0x7f: // Python does not escape U+007F
			b = append(b, byte(c))
		default:
			b = fmt.Appendf(b, `\u%04x`, c)
		}
	}

	return append(b, '"')
}

// runPythonExample runs the example of docs/reference/http.md as a reader would: with the mistakes of a first try, and
// with a key of `bizra keygen`.
func runPythonExample(t *testing.T, r *Region, agent *workload.Agent, python string) {
	key, node := filepath.Join(t.TempDir(), "agent.key"), r.Voters[0].Ready.HTTP
	if err := agent.Signer.Key.(*pci.PrivateKey).Save(key); err != nil {
		t.Fatal(err)
	}

	type try struct {
		node string
		args []string
		code int
		want string
	}

	tries := []try{
		{node, nil, 1, "usage: python3 submit.py KEY_FILE"},
		{node, []string{"nowhere.key"}, 1, "`bizra keygen --out nowhere.key` creates a key"},
		{node, []string{r.Document}, 1, "is not a private Ed25519 key"},
	}
	if version, err := exec.CommandContext(t.Context(), "openssl", "version").Output(); err == nil && strings.HasPrefix(string(version), "OpenSSL 3") {
		tries = append(tries, try{"http://127.0.0.1:1", []string{key}, 1, "no node is responding at http://127.0.0.1:1"}, try{
			node, []string{key}, 0, "SUCCESS terminated",
		})
	} else {
		tries = append(tries, try{node, []string{key}, 1, "version 3 or newer"})
	}

	for _, c := range tries {
		out, errOut, code := Run(t, "", "env", append([]string{"BIZRA_NODE=" + c.node, python, "../../docs/examples/submit.py"}, c.args...)...)
		if code != c.code || !strings.Contains(out+errOut, c.want) || strings.Contains(errOut, "Traceback") {
			t.Errorf("submit.py %v: exit code %d, want %d and %q:\n%s%s", c.args, code, c.code, c.want, out, errOut)
		}
	}
}

// submitWithPython runs the example of docs/reference/http.md with only Python's standard library.
func submitWithPython(t *testing.T, r *Region, agent *workload.Agent, python string) {
	root := program.Root(t)
	seed := agent.Signer.Key.(*pci.PrivateKey).Seed()
	out, errOut, code := Run(t, hex.EncodeToString(seed[:]), python, filepath.Join("testdata", "pure.py"),
		filepath.Join(root, "docs", "examples", "submit.py"), r.Voters[2].Ready.HTTP, agent.Signer.AgentID)
	if code != 0 {
		t.Fatalf("exit code %d\n%s%s", code, out, errOut)
	}

	want := []string{"init", "active", "computing", "validated"}
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if len(lines) != len(want) {
		t.Fatalf("%d receipts, want %d:\n%s%s", len(lines), len(want), out, errOut)
	}

	for i, line := range lines {
		var got outcome.Receipt
		if err := json.Unmarshal([]byte(line), &got); err != nil || !got.Accepted() || got.State != want[i] {
			t.Errorf("receipt %d: %s, %v", i, line, err)
		}
		again, err := r.Voters[0].Client().Receipt(t.Context(), got.Digest)
		if err != nil || again.Head != got.Head {
			t.Errorf("another voter's receipt %d: %+v, %v", i, again, err)
		}
	}
}
