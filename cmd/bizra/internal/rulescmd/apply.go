package rulescmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy/lint"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/rulefile"
	"github.com/bizra/bizra/cmd/bizra/internal/service/install"
	"github.com/bizra/bizra/cmd/bizra/internal/signing"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/cmd/bizra/internal/workstation"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

type constitutionApplyOptions struct {
	layerOptions
	signing.OperatorOptions

	yes bool
}

func newCmdConstitutionApply() *cobra.Command {
	opts := &constitutionApplyOptions{}
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Apply a constitution or another layer of rules",
		Args:  cli.ExactArgs("a constitution"),
		Long: `Validate a file and use it to replace one layer of rules. Connected machines pick up the change
within a minute. The change is signed with your login, or with your approver key if you are not
logged in. If the file omits any active rules, the command lists them and prompts for confirmation.
It also warns about arguments that the latest recorded calls don't have, and currencies that no rule reads.

By default, the file replaces the federation's constitution. In a multi-region federation, the other
regions must approve the change; see "bizra federation propose". The region's open registration
setting is never changed.

The other layers can only add rules, so they don't require anyone else's approval. To clear a layer,
apply a file containing "rules: []".`,
		Example: `  bizra constitution apply policy.yaml
  bizra constitution apply --layer region rules.yaml
  bizra constitution apply --layer person mine.yaml`,
		RunE: opts.run,
	}

	opts.addLayerFlags(cmd, "to replace")
	opts.AddChangeFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "skip the confirmation prompt when rules are removed")
	return cmd
}

func (opts *constitutionApplyOptions) run(cmd *cobra.Command, args []string) error {
	file, err := opts.readLayer(cmd, args[0])
	switch {
	case err != nil:
		return err
	case opts.layer() == effect.ProjectLayer:
		return opts.applyToProject(cmd, args[0], file)
	case opts.layer() == effect.PersonLayer:
		return opts.applyToPerson(cmd, args[0], file)
	default:
		replace := opts.replaceConstitution
		if opts.layer() == effect.RegionLayer {
			replace = opts.replaceRegionRules
		}
		return opts.applyInRegion(cmd, args[0], file, replace)
	}
}

// ruleChange replaces one of the two layers that a region applies.
type ruleChange struct {
	path     string
	file     *lint.File
	region   *client.Client
	document *federation.Document
	active   *lint.Active

	signer pci.Signer // nil until the change is submitted
}

func (opts *constitutionApplyOptions) applyInRegion(
	cmd *cobra.Command, path string, file *lint.File, replace func(*cobra.Command, *ruleChange) error,
) error {
	home, err := target.HomeIfSetUp()
	if err != nil {
		return err
	}

	// Without --operator-key or a login, the user signs with the key that approves calls.
	own := opts.OperatorKey == "" && home != nil && opts.ContextName() == ""
	if own {
		opts.OperatorKey = home.ApproverPath()
	}

	change, err := opts.newRuleChange(cmd, path, file)
	if err != nil {
		return err
	}
	if own && isNoOperator(change.document, opts.OperatorKey) {
		return fmt.Errorf("only operators of federation %s can change its constitution: ask an operator, "+
			"pass an operator key with --operator-key, or use --layer person to add rules for this machine",
			change.document.Name)
	}

	if err := replace(cmd, change); err != nil {
		return err
	}
	if change.signer == nil || home == nil || opts.UsesLogin() {
		return nil
	}

	now, err := home.Refresh(cmd.Context())
	if err != nil {
		return err
	}

	// If the settings of this machine are protected, the hooks drop a rule only with the user's signature.
	chosen := change.active.With(file)
	if own && home.IsProtected() && now.Hash == chosen.Hash {
		return home.SignLayer(change.signer, chosen, opts.layer())
	}
	return nil
}

// newRuleChange reads the active rules, and tells the user the warnings about a file.
func (opts *constitutionApplyOptions) newRuleChange(
	cmd *cobra.Command, path string, file *lint.File,
) (change *ruleChange, err error) {
	change = &ruleChange{path: path, file: file}
	if change.region, change.document, err = opts.DialForDocument(cmd); err != nil {
		return nil, err
	}
	if change.active, err = lint.Fetch(cmd.Context(), change.region); err != nil {
		return nil, err
	}

	// Somebody who may not list the agents only misses these warnings.
	agents, err := lint.Agents(cmd.Context(), change.region)
	if err == nil {
		file.CheckNames(agents)
		rulefile.NoteApprovers(cmd, change.active.With(file).Rules, agents)
	}
	rulefile.NoteWarnings(cmd, path, file)

	survey := lint.NewSurvey(file, change.active.With(file), agents)
	noteSurvey(cmd, path, survey, opts.recordedCalls(cmd, change.region))
	return change, nil
}

// noteSurvey warns about the names in a file that the latest calls don't have. A failure to read them blocks no change.
func noteSurvey(cmd *cobra.Command, path string, survey *lint.Survey, calls lint.Calls) {
	isPartial, err := survey.ReadLatest(cmd.Context(), calls)
	rulefile.NoteProblems(cmd, path, survey.Warnings())

	switch {
	case !survey.ReadsArguments():
	case err != nil:
		cli.Note(cmd, "The arguments in %s were not compared with all recorded calls: %v", path, err)
	case isPartial:
		cli.Note(cmd, "The arguments in %s were compared with only the latest %d calls. To check more, "+
			"use `bizra replay --since`.", path, survey.Calls())
	}
}

// noteLocalWarnings prints the warnings about a person's or a project's file.
func (opts *constitutionApplyOptions) noteLocalWarnings(cmd *cobra.Command, path string, file *lint.File) {
	rulefile.NoteWarnings(cmd, path, file)

	survey := lint.NewSurvey(file, file.Policy, nil)
	if home, _ := target.HomeIfSetUp(); home == nil || !survey.ReadsArguments() {
		return
	}
	if region, err := opts.dialRegion(cmd); err == nil {
		noteSurvey(cmd, path, survey, opts.recordedCalls(cmd, region))
	}
}

func (opts *constitutionApplyOptions) replaceConstitution(cmd *cobra.Command, change *ruleChange) error {
	// Somebody who may not read the status can still apply a policy.
	active := wire.DocumentStatus{PolicyHash: change.document.PolicyHash()}
	if status, err := change.region.Status(cmd.Context()); err == nil {
		active = status.Document
	}

	marked := operate.MarkAsChosen(change.file.Constitution, active)
	next, err := operate.WithConstitution(change.document, marked)
	if err != nil {
		return err
	}
	if next == nil {
		if err := signing.CheckCompetingProposals(cmd, change.region, change.document, change.document); err != nil {
			return err
		}
		cli.Note(cmd, "%s is already active", change.path)
		return nil
	}

	cli.Remark(cmd, "%s replaces the whole constitution, so settings that it omits get their defaults:\n%s",
		change.path, strings.Join(operate.DiffConstitutions(change.document, next), "\n"))

	// `bizra dev` has set its example finder and open registration itself, so its user is not warned about them.
	isDev := opts.DevLogin != ""
	was := change.document.Constitution
	if isDev {
		was.Finders = nil
	}

	chosen := &next.Constitution
	rulefile.NoteRestarts(cmd, was.Rules, chosen.Rules)
	if chosen.Version2 && !was.Version2 {
		cli.Note(cmd, upgradeGuardsFirst)
	}

	lost := rulefile.NoteChanges(cmd, change.path, &was, chosen)
	if agreed, err := rulefile.ConfirmLoss(cmd, opts.yes, change.path, lost); !agreed {
		return cli.DeclinedError(cmd, err)
	}
	if marked.PolicyHash() != change.file.Constitution.PolicyHash() {
		cli.Note(cmd, "%s goes without the default rule %s. The label %s is added to record that, so the policy hash "+
			"differs from the file's.", change.path, constitution.UndeclaredRule, effect.Undeclared)
	}
	if !isDev && chosen.PolicyHash() != marked.PolicyHash() {
		cli.Note(cmd,
			"Your region keeps limits.open_registration: %v, so its policy hash differs from the hash of %s.",
			chosen.Limits.OpenRegistration, change.path)
	}

	change.file.Constitution = chosen
	change.signer, err = opts.Propose(cmd, change.region, change.document, next)
	return err
}

const upgradeGuardsFirst = "Upgrade every guard first: that of 0.1.0 denies all calls under a policy with version: 2."

func (opts *constitutionApplyOptions) replaceRegionRules(cmd *cobra.Command, change *ruleChange) error {
	layer := change.file.Layer
	replacement, err := operate.ReplaceRegionRules(change.active.Response, layer)
	if err != nil {
		return err
	}
	if layer.Digest() == change.active.Region.Digest() {
		cli.Note(cmd, "%s is already active", change.path)
		return nil
	}
	if layer.Version2 && !change.active.Region.Version2 && !change.document.Constitution.Version2 {
		operator := operate.Operator{Client: change.region}
		if err := operator.CheckVersion2(cmd.Context()); err != nil {
			return err
		}
		cli.Note(cmd, upgradeGuardsFirst)
	}
	if agreed, err := opts.confirmReplace(cmd, change.path, change.active.Region, layer); !agreed {
		return cli.DeclinedError(cmd, err)
	}

	operator, err := opts.Operator(cmd, change.region)
	if err != nil {
		return err
	}
	receipt, err := operator.Do(cmd.Context(), replacement)
	if err != nil {
		return err
	}

	change.signer = operator.Key
	return signing.ShowReceipt(cmd, receipt, "the region now adds %s", format.Count(len(layer.Rules), "rule", "rules"))
}

// confirmReplace shows how a layer changes, and asks if rules end. was may be nil.
func (opts *constitutionApplyOptions) confirmReplace(
	cmd *cobra.Command, path string, was, next *constitution.Layer,
) (bool, error) {
	was = constitution.Stack(was)
	lines, err := lint.Diff(was, next)
	if err != nil {
		return false, err
	}

	cmd.PrintErr(lines)
	rulefile.NoteRestarts(cmd, was.Rules, next.Rules)
	return rulefile.ConfirmLoss(cmd, opts.yes, path, rulefile.NoteLost(cmd, path, was.Rules, next.Rules))
}

func (opts *constitutionApplyOptions) applyToPerson(cmd *cobra.Command, path string, file *lint.File) error {
	home, err := homedir.OpenDefault()
	if err != nil {
		return err
	}
	policy, err := home.Policy()
	if err != nil {
		return err
	}

	opts.noteLocalWarnings(cmd, path, file)
	if agreed, err := opts.confirmReplace(cmd, path, policy.Person, file.Layer); !agreed {
		return cli.DeclinedError(cmd, err)
	}
	cfg := workstation.InstallConfig(cmd, homedir.Dir(home.Dir), opts.yes)
	if err := install.SetPersonalRules(cfg, home, file.Text); err != nil {
		return err
	}
	return showStoredRules(cmd, home.Path(settings.FileRules), file)
}

func (opts *constitutionApplyOptions) applyToProject(cmd *cobra.Command, path string, file *lint.File) error {
	opts.noteLocalWarnings(cmd, path, file)
	if was := file.Policy.ProjectLayer(settings.WorkingProject()); was != nil {
		lost := rulefile.NoteLost(cmd, path, was.Rules, file.Layer.Rules)
		if agreed, err := rulefile.ConfirmLoss(cmd, opts.yes, path, lost); !agreed {
			return cli.DeclinedError(cmd, err)
		}
	}

	target := projectRulesPath()
	if err := file.Save(target); err != nil {
		return err
	}
	return showStoredRules(cmd, target, file)
}

func showStoredRules(cmd *cobra.Command, path string, file *lint.File) error {
	rules := len(file.Layer.Rules)
	return cli.Showf(cmd, map[string]any{"file": path, "rules": rules},
		"%s now adds %s\n", format.Tilde(path), format.Count(rules, "rule", "rules"))
}

// isNoOperator reports whether the key in a file is certainly not that of an operator of any region.
func isNoOperator(doc *federation.Document, keyFile string) bool {
	public, err := keyfile.PublicKey(keyFile)
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(doc.Regions, func(r federation.Region) bool { return r.IsOperator(public) })
}
