package rulefile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/usage"
)

// ConfirmLoss asks whether to go on if rules were lost. what names the cause.
func ConfirmLoss(cmd *cobra.Command, yes bool, what string, lost bool) (bool, error) {
	if !lost {
		return true, nil
	}
	unattended := usage.Errorf("%s removes active rules: confirm with --yes", what)
	return cli.Agree(cmd, yes, "Continue without these rules?", unattended)
}

// NoteChanges tells the user which rules a new constitution lacks, and reports whether there are any.
func NoteChanges(cmd *cobra.Command, path string, was, next *constitution.Constitution) bool {
	lost := NoteLost(cmd, path, was.Rules, next.Rules)
	if lost && len(missingRuleNames(settings.DefaultPolicy().Rules, next.Rules)) > 0 {
		cli.Note(cmd, "To keep all built-in rules, add this line to the file:  extends: default")
	}
	for _, key := range was.Finders {
		if !slices.Contains(next.Finders, key) {
			cli.Note(cmd, "%s does not list finder %s, so the passages it reports will only trigger warnings.",
				path, key)
		}
	}
	if loosened := settings.LoosenedSettings(settings.PolicyOf(was), settings.PolicyOf(next)); loosened != nil {
		cli.Note(cmd, "%s loosens %s.", path, strings.Join(loosened, ", "))
	}
	return lost
}

// NoteLost lists the rules of was that next lacks, and reports whether there are any. where names the source of next.
func NoteLost(cmd *cobra.Command, where string, was, next []effect.Rule) bool {
	const shownMax = 3
	lost := missingRuleNames(was, next)
	if len(lost) == 0 {
		return false
	}

	names := strings.Join(lost[:min(len(lost), shownMax)], ", ")
	if more := len(lost) - shownMax; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}

	cli.Note(cmd, "%s does not include these rules: %s.", where, names)
	return true
}

// missingRuleNames returns the names of the rules that are not among others.
func missingRuleNames(rules, others []effect.Rule) (names []string) {
	for _, rule := range rules {
		if !slices.ContainsFunc(others, func(o effect.Rule) bool { return o.Name == rule.Name }) {
			names = append(names, rule.Name)
		}
	}
	return names
}
