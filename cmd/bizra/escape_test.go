package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/test/kit/check"
)

// An agent chooses the reason of a step. This one erases a line and sets the clipboard.
func TestOutput_EscapesLedgerContent(t *testing.T) {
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
	bizra(`{"action":"session.open","data":{"session":"s","reason":"`+bad+`"}}`, "submit", "--node", n.URL, "--key", key, "--attachments", "plain")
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
func TestOutput_EscapesNodeErrors(t *testing.T) {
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

		if !target.UsesNode(c) || c.Name() == "backup" || c.Name() == "ui" {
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
