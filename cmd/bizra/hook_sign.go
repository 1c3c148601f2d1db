package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
)

func newHookSignCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "sign",
		Short:   "Sign changes of the hooks' settings that you made yourself",
		Args:    takes(),
		Example: "  bizra hook sign",
		Long: `sign lists the changes in ~/.bizra that lack your signature, asks for your passphrase, and puts them in
force. Use it after you have edited hook.json, rules.yaml or models.yaml or changed your passphrase. The rules of
a team need no signature of yours: this machine verifies those of its operators.

Do not sign a change that you did not expect: an agent may have made it.`,
		RunE: withHome(runHookSign),
	}
}

func runHookSign(cmd *cobra.Command, gov *govern.Governor, _ []string) error {
	signed, err := install.Sign(cmd.Context(), installFor(cmd, userdir.Dir(gov.Dir), mustAsk), gov)
	if err != nil {
		return err
	}
	return showf(cmd, map[string]any{"signed": signed}, "your settings are signed\n")
}

func changeText(c settings.Change) string {
	if c.Setting == settings.SettingRules || settings.IsDocument(c.Setting) {
		return visible(c.Setting + ": " + strings.ReplaceAll(c.Found, "\n", "; "))
	}
	if c.Setting == settings.SettingApprover {
		return "approver key: " + cmp.Or(c.Found, "none") + "; unless you changed its passphrase, " +
			"restore approver.key and approver.key.pub from a backup"
	}
	text := fmt.Sprintf("%s: %s instead of %s", c.Setting, cmp.Or(c.Found, "none"), cmp.Or(c.Signed, "the default"))
	return visible(strings.ReplaceAll(text, "\n", ", "))
}

// lineFunc prints a line of a status, with its label in the first column.
type lineFunc func(label, format string, args ...any)

// writeProtection prints the lines of a status about the signature of the settings.
func writeProtection(line lineFunc, protected bool, unsigned []settings.Change) {
	if !protected {
		line("settings", "%s", install.Unprotected)
	}
	for _, c := range unsigned {
		line("unsigned", "%s", changeText(c))
	}
	if len(unsigned) > 0 {
		line("", "NOT in force without your signature. If you expected this, run `bizra hook sign`")
	}
}

// writeUnproven prints why the rules that the region reports are not in force, if there is a reason.
func writeUnproven(line lineFunc, reason string) {
	if reason != "" {
		line("rules", "%s", visible(reason))
		line("", "if this lasts, tell an operator; a new line from `bizra invite` begins with the present rules")
	}
}
