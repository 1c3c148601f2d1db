package rulescmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/go/operate"
)

func newCmdConstitutionUpgrade() *cobra.Command {
	opts := &constitutionApplyOptions{}
	opts.layerName = string(effect.FederationLayer)
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Add the default rule undeclared-tool to the active constitution",
		Args:  cli.ExactArgs(),
		Long: `Add the default rule undeclared-tool to a constitution that was applied with bizra 0.1.0. The rule
requires approval for tools that nobody has declared. All other rules and settings stay as they are.

The change is signed and approved like that of "bizra constitution apply". If you keep your policy in
a file with "extends: default", applying that file again has the same result.`,
		Example: `  bizra constitution upgrade`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			empty := &lint.File{Layer: constitution.Stack()}
			return opts.applyInRegion(cmd, "", empty, opts.addUndeclaredRule)
		},
	}

	opts.AddNodeFlag(cmd)
	opts.AddChangeFlags(cmd)
	return cmd
}

func (opts *constitutionApplyOptions) addUndeclaredRule(cmd *cobra.Command, change *ruleChange) error {
	upgraded, err := change.document.Constitution.WithUndeclaredRule()
	if err != nil {
		return err
	}
	next, err := operate.WithConstitution(change.document, upgraded)
	if err != nil {
		return err
	}
	if next == nil {
		cli.Note(cmd, "The constitution already has the rule %s.", constitution.UndeclaredRule)
		return nil
	}

	// The signature would also give up the user's own rules, which a recreated region lacks.
	if home, _ := target.HomeIfSetUp(); home != nil && !opts.UsesLogin() {
		_, _ = home.Refresh(cmd.Context()) // the home may belong to another region, which may be down
		if home.LacksSignedRules() {
			return errors.New("the region lacks rules that you have signed: apply your policy file again with " +
				"`bizra constitution apply`, or review the loss with `bizra hook sign`")
		}
	}

	change.file.Constitution = upgraded
	change.signer, err = opts.Propose(cmd, change.region, change.document, next)
	return err
}
