// Package rulescmd implements the commands that show, test and apply rules: `bizra constitution`, `bizra check` and
// `bizra replay`.
package rulescmd

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
)

// NewCmdConstitution returns `bizra constitution`.
func NewCmdConstitution() *cobra.Command {
	return cli.Group("constitution", "Show and apply the rules for agents",
		`View and apply the constitution, the YAML policy that defines thresholds, limits and rules for
agents. It is part of the federation document.

Three more layers can add rules but never weaken them: region, person (a user's rules on their own
machine) and project (bizra.yaml). Use --layer to select one.`,
		`  bizra constitution show > policy.yaml
  bizra replay --constitution policy.yaml --since 7d
  bizra constitution apply policy.yaml
  bizra constitution apply --layer region rules.yaml`,
		newCmdConstitutionShow(), newCmdConstitutionApply(), newCmdConstitutionUpgrade())
}

type constitutionShowOptions struct {
	layerOptions

	builtIn bool
}

func newCmdConstitutionShow() *cobra.Command {
	opts := &constitutionShowOptions{}
	cmd := &cobra.Command{
		Use:   "show [VERSION]",
		Short: "Print the active, an earlier or the default constitution",
		Args:  cli.OptionalArg("a version"),
		Long: `Print the federation's constitution, or another layer of rules, in the format accepted by
"bizra constitution apply". Comments are not preserved.

VERSION selects an earlier constitution, either by federation document version or by a hash prefix
of at least 6 digits. Hashes appear in the output of "bizra verify", "bizra log show" and
"bizra log --tool federation". With --layer region, VERSION is a ledger entry index, and the command
prints the region's rules as of that entry.`,
		Example: `  bizra constitution show
  bizra constitution show 1a2b3c4d
  bizra constitution show --layer region > rules.yaml
  bizra constitution show --default > policy.yaml`,
		RunE: opts.run,
	}

	opts.addLayerFlags(cmd, "to print")
	cmd.Flags().BoolVar(&opts.builtIn, "default", false, "print the default constitution, including comments")
	return cmd
}

func (opts *constitutionShowOptions) run(cmd *cobra.Command, args []string) error {
	text, err := opts.canonicalLayer(cmd, args)
	switch {
	case err != nil:
	case cli.WantsJSON(cmd):
		text = append(text, '\n')
	case opts.builtIn:
		text = constitution.DefaultText()
	default:
		text, err = lint.YAML(text)
	}
	if err != nil {
		return err
	}

	// Without its version, a layer cannot replace the whole constitution if somebody forgets its flag.
	if opts.layer() != effect.FederationLayer {
		text = bytes.TrimPrefix(text, []byte("version: 1\n"))
	}

	_, err = cmd.OutOrStdout().Write(text)
	return err
}

// canonicalLayer returns the chosen layer in its canonical form.
func (opts *constitutionShowOptions) canonicalLayer(cmd *cobra.Command, args []string) ([]byte, error) {
	switch {
	case len(args) > 0:
		return opts.earlierLayer(cmd, args[0])
	case opts.builtIn && opts.layer() != effect.FederationLayer:
		return nil, usage.Errorf("--default: the %s layer has no default rules", opts.layer())
	case opts.builtIn:
		return rulefile.DefaultConstitution().Canonical(), nil
	case opts.layer() == effect.PersonLayer:
		policy, err := localPolicy()
		if err != nil {
			return nil, err
		}
		return constitution.Stack(policy.Person).Canonical(), nil
	case opts.layer() == effect.ProjectLayer:
		return opts.projectRules(cmd)
	}

	rules, err := opts.fetchRules(cmd)
	if err != nil {
		return nil, fmt.Errorf("%w\n`bizra constitution show --default` works without a node", err)
	}
	if opts.layer() == effect.RegionLayer {
		return rules.Region.Canonical(), nil
	}

	if added := len(rules.Region.Rules); added > 0 {
		cli.Note(cmd, "Region %s adds %s: see `bizra constitution show --layer region`.",
			rules.Response.Region, format.Count(added, "rule", "rules"))
	}
	return rules.Constitution.Canonical(), nil
}

func (opts *constitutionShowOptions) projectRules(cmd *cobra.Command) ([]byte, error) {
	path := projectRulesPath()
	info, err := os.Lstat(path)
	if err != nil {
		cli.Note(cmd, "%s does not exist.", format.Tilde(path))
		return constitution.Stack().Canonical(), nil //nolint:nilerr // a project needs no rules
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s must be a regular file, not a link", path)
	}

	file, err := opts.readLayer(cmd, path)
	if err != nil {
		return nil, err
	}
	return file.Layer.Canonical(), nil
}

func projectRulesPath() string {
	return settings.ProjectRulesPath(settings.WorkingProject())
}

func writeModelBudget(w io.Writer, limits budget.Limits) {
	if shown := settings.FormatLimits(limits); shown != nil {
		fmt.Fprintf(w, "budget       %s: enforced by gateways; the region does not deny proofs for exceeding it\n",
			strings.Join(shown, ", "))
	}
}
