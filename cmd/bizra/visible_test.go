package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestWrapped(t *testing.T) {
	for _, c := range []struct {
		text  string
		width int
		want  string
	}{
		{"", 5, ""},
		{"hello", 5, "hello"},
		{"hello world", 5, "hello |world"},
		{"to be or not", 6, "to be |or not"},
		{"toolongword", 4, "tool|ongw|ord"},
		{"a toolongword", 5, "a |toolo|ngwor|d"},
		{"a        b", 4, "a    |    |b"},
		{"世界 hello", 4, "世界 |hell|o"},
	} {
		if got := strings.Join(wrapped(c.text, c.width), "|"); got != c.want {
			t.Errorf("%q in %d columns: %q, want %q", c.text, c.width, got, c.want)
		}
	}
}

func TestFittedHelp(t *testing.T) {
	got := fitted("A first line that is\njoined with the second.\n\n  - an item that is long\n    and goes on\n  - another\n\nExamples:\n  bizra an --example that stays as long as it is\n\nFlags:\n      --key string   the key file to use here\n", 30)
	want := "A first line that is joined\nwith the second.\n\n  - an item that is long and\n    goes on\n  - another\n\nExamples:\n  bizra an --example that stays as long as it is\n\nFlags:\n      --key string   the key file to use\n                     here\n"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// An agent chooses the reason of a step. This one erases a line and sets the clipboard.
func TestSecurityRegionTextsShowNoControlCharacters(t *testing.T) {
	check.E2E(t)

	n, err := nodetest.Start(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Stop() })
	key := filepath.Join(t.TempDir(), "agent.key")
	bizra := func(in string, args ...string) string {
		var out strings.Builder
		run(t.Context(), args, strings.NewReader(in), &out, &out)
		return out.String()
	}

	bizra("", "keygen", "--out", key)
	const bad = `\u001b[2K\u001b]52;c;aWQK\u0007\u009b\u202e\r\nforged line`
	bizra(`{"action":"session.open","data":{"session":"s","reason":"`+bad+`"}}`, "submit", "--node", n.URL, "--key", key, "--texts", "plain")
	if out := bizra("", "session", "show", "s", "--node", n.URL); !strings.Contains(out, "forged line") {
		t.Fatalf("the region did not take the text: %s", out)
	}

	for _, command := range []string{
		"session show s", "session list", "ledger watch --from 0 --limit 1 --kind receipt", "agent list",
	} {
		for _, form := range []string{"--json=false", "--json"} {
			if out := bizra("", append(strings.Fields(command), form, "--node", n.URL)...); strings.ContainsAny(out, "\x1b\x07\u009b\u202e\r") || strings.Contains(out, "\nforged") {
				t.Errorf("bizra %s %s prints %q", command, form, out)
			}
		}
	}
}

// A node chooses the text of its errors. Every command that asks a node gets a hostile one.
func TestNoCommandPrintsEscapeSequences(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"error":"\u001b]52;c;hostile","message":"\u001b]52;c;hostile","title":"\u001b]52;c;hostile","detail":"\u001b]52;c;hostile"}`)
	}))
	defer node.Close()

	reached := 0
	var try func(c *cobra.Command)
	try = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			try(sub)
		}

		if !asksNode(c) || c.Name() == "backup" || c.Name() == "ui" {
			return // those two keep running
		}

		var out strings.Builder
		run(t.Context(), append(strings.Fields(c.CommandPath())[1:], "--node", node.URL), strings.NewReader(""), &out, &out)
		if strings.Contains(out.String(), "hostile") {
			reached++
		}
		if strings.Contains(out.String(), "\x1b") {
			t.Errorf("%s prints %q", c.CommandPath(), &out)
		}
	}

	try(newRootCommand())
	if reached < 5 {
		t.Errorf("only %d commands printed the node's text", reached)
	}
}

func TestScreenKeepsACharacterThatIsWrittenInPieces(t *testing.T) {
	var out strings.Builder
	s := &screen{to: &out}
	for _, b := range []byte("é\u009b世\n") {
		_, _ = s.Write([]byte{b})
	}
	if want := `é\u009b世` + "\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
