package workstation

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
)

func changeText(c settings.Change) string {
	if c.Setting == settings.SettingRules || settings.IsDocument(c.Setting) {
		return terminal.Escape(c.Setting + ": " + strings.ReplaceAll(c.Found, "\n", "; "))
	}
	if c.Setting == settings.SettingApprover {
		return "approver key: " + cmp.Or(c.Found, "none") + "; unless you changed its passphrase, " +
			"restore approver.key and approver.key.pub from a backup"
	}
	text := fmt.Sprintf("%s: %s instead of %s", c.Setting, cmp.Or(c.Found, "none"), cmp.Or(c.Signed, "the default"))
	return terminal.Escape(strings.ReplaceAll(text, "\n", ", "))
}

// WriteProtection prints the lines of a status about the signature of the settings.
func WriteProtection(line terminal.LineFunc, protected bool, unsigned []settings.Change) {
	if !protected {
		line("settings", "%s", install.UnprotectedWarning)
	}
	for _, c := range unsigned {
		line("unsigned", "%s", changeText(c))
	}
	if len(unsigned) > 0 {
		line("", "NOT active until you sign. If you expected these changes, run `bizra hook sign`")
	}
}

// WriteMCPClients prints which MCP servers of each client are guarded, and which are not.
func WriteMCPClients(w io.Writer, clients []*agentcli.MCPClient) {
	for _, c := range clients {
		line := func(format string, names ...string) {
			if text := strings.Join(names, ", "); text != "" {
				fmt.Fprintf(w, "mcp        %s: "+format+"\n", c.Title, terminal.Escape(text))
			}
		}

		line("%s; guarded once the client restarts", c.Wrapped...)
		line("NOT %s: run `bizra up --wrap-mcp`", c.Unwrapped...)
		line("NOT %s", c.Left...)
		if c.Fault != "" {
			line("NOT read: %s", format.Tilde(c.File)+": "+c.Fault)
		}
	}
}
