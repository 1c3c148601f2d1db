package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/constitution"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/userdir"
)

type constitutionUseOptions struct {
	clientOptions
	operatorOptions

	yes bool
}

func newConstitutionUseCommand() *cobra.Command {
	opts := &constitutionUseOptions{}
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Put a constitution in force in your region",
		Args:  takes("a constitution"),
		Long: `apply puts a constitution in force. Your region and the hooks of this machine decide by it from then on.
You sign the change with the key that approves calls. In a federation of several regions, the others must approve the
change first: see "bizra federation propose". The command does not change whether the region registers unknown agents.

If rules that are in force are not in the file, the command lists them and asks you first.`,
		Example: `  bizra constitution test policy.yaml
  bizra constitution apply policy.yaml`,
		RunE: opts.run,
	}

	opts.addNodeFlag(cmd)
	opts.addChangeFlags(cmd)
	cmd.Flags().BoolVar(&opts.yes, "yes", false, "do not ask about rules that end")
	return cmd
}

func (opts *constitutionUseOptions) run(cmd *cobra.Command, args []string) error {
	chosen, err := readConstitution(cmd, args[0])
	if err != nil {
		return err
	}

	home, err := userdir.OpenGovernor() // nil if the user has not run `bizra up`
	if err != nil && !errors.Is(err, userdir.ErrNotSetUp) {
		return err
	}

	// Without --operator-key or a login, the user signs with the key that approves calls.
	own := opts.operatorKey == "" && home != nil && opts.contextName() == ""
	if own {
		opts.operatorKey = home.ApproverPath()
	}

	region, was, err := opts.dialForDocument(cmd)
	if err != nil {
		return err
	}
	if own && isNoOperator(was, opts.operatorKey) {
		return fmt.Errorf("the operators of federation %s decide about its constitution, "+
			"and you are not one of them: ask them, or name the key of one with --operator-key",
			was.Name)
	}

	hash := chosen.PolicyHash()
	next, err := operate.WithConstitution(was, chosen)
	if err != nil {
		return err
	}
	if next == nil {
		note(cmd, "%s is in force already", args[0])
		return nil
	}

	chosen = &next.Constitution
	lost := noteLostRules(cmd, args[0], &was.Constitution, chosen)
	if agreed, err := agreesToLose(cmd, opts.yes, args[0], lost); err != nil || !agreed {
		return err
	}
	if chosen.PolicyHash() != hash {
		note(cmd, "Your region keeps its setting limits.open_registration: %v, so its policy hash is not that of %s.",
			chosen.Limits.OpenRegistration, args[0])
	}

	key, err := opts.propose(cmd, region, was, next)
	if err != nil || home == nil || opts.usesLogin() {
		return err
	}

	now, err := home.Refresh(cmd.Context())
	if err != nil {
		return err
	}

	// If the settings of this machine are protected, the hooks use new rules only with the user's signature.
	needsSignature := own && home.Protected() && now.Hash == chosen.PolicyHash()
	if !needsSignature {
		return nil
	}
	return home.Sign(key, settings.PolicyOf(chosen))
}

// isNoOperator reports whether the key in a file is certainly not that of an operator of any region.
func isNoOperator(doc *federation.Document, keyFile string) bool {
	public, err := keyfile.PublicKey(keyFile)
	if err != nil {
		return false
	}
	return !slices.ContainsFunc(doc.Regions, func(r federation.Region) bool { return r.IsOperator(public) })
}

// agreesToLose asks whether to go on if rules were lost. what names the cause.
func agreesToLose(cmd *cobra.Command, yes bool, what string, lost bool) (bool, error) {
	if !lost {
		return true, nil
	}
	unattended := usagef("%s ends rules that are in force: confirm it with --yes", what)
	return agree(cmd, yes, "Go on without these rules?", unattended)
}

// noteLostRules tells the user which rules a new constitution lacks, and reports whether there are any.
func noteLostRules(cmd *cobra.Command, path string, was, next *constitution.Constitution) bool {
	lost := noteLost(cmd, path, was.Rules, next.Rules)
	if lost && len(rulesBeside(settings.DefaultPolicy().Rules, next.Rules)) > 0 {
		note(cmd, "To keep all built-in rules, add this line to it:  extends: default")
	}
	if lifted := settings.LiftedLimits(was.Spending, next.Spending); lifted != nil {
		note(cmd, "%s raises or removes the limits %s.", path, strings.Join(lifted, ", "))
	}
	return lost
}

// noteLost lists the rules of was that next lacks, and reports whether there are any. where names the source of next.
func noteLost(cmd *cobra.Command, where string, was, next []effect.Rule) bool {
	const shownMax = 3
	lost := rulesBeside(was, next)
	if len(lost) == 0 {
		return false
	}

	names := strings.Join(lost[:min(len(lost), shownMax)], ", ")
	if more := len(lost) - shownMax; more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}

	note(cmd, "%s does not have the rules %s.", where, names)
	return true
}

// rulesBeside returns the names of the rules that are not among others.
func rulesBeside(rules, others []effect.Rule) (names []string) {
	for _, rule := range rules {
		if !slices.ContainsFunc(others, func(o effect.Rule) bool { return o.Name == rule.Name }) {
			names = append(names, rule.Name)
		}
	}
	return names
}
