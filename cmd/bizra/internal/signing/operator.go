// Package signing defines the flags that select an operator or agent as signer, and submits actions on their behalf.
//
// If a region requires multiple operators, [ExplainCosigning] converts the error into the command the next operator
// must run. Package operate builds the actions.
package signing

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// OperatorOptions name the operators who sign an action.
type OperatorOptions struct {
	OperatorKey string   // the key file; "" for the key of the login
	Cosigner    []string // key files and signatures of other operators
}

// AddOperatorFlags adds --operator-key.
func (opts *OperatorOptions) AddOperatorFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.OperatorKey, "operator-key", "", "path to the operator key file (default: from your "+
		"login)")
}

// AddChangeFlags adds the flags of a command that may need the signatures of several operators.
func (opts *OperatorOptions) AddChangeFlags(cmd *cobra.Command) {
	opts.AddOperatorFlags(cmd)
	cmd.Flags().StringArrayVar(&opts.Cosigner, "cosigner", nil, cosignerHelp)
}

// Operator returns the operator in --operator-key or of the login, with those in --cosigner.
func (opts *OperatorOptions) Operator(cmd *cobra.Command, region *client.Client) (o *operate.Operator, err error) {
	adviseBackup := func(a operate.Action) {
		isDev := target.ChoiceOf(cmd).DevLogin != ""
		if a.Revokes() && !isDev && !cli.WantsJSON(cmd) {
			cli.Note(cmd, "Run `bizra ledger backup --out DIR` as soon as this change takes effect, because "+
				"restoring an earlier backup would undo it.")
		}
	}
	o = &operate.Operator{Client: region, Logf: cli.NoteFunc(cmd), Accepted: adviseBackup}
	o.Confirm = func(ctx context.Context, digest [32]byte) error {
		mine, err := target.Login(cmd)
		if mine == nil {
			return err
		}
		return mine.Confirm(ctx, region, digest)
	}

	o.Key, err = target.OpenOperatorKey(cmd, opts.OperatorKey)
	if err == nil && len(opts.Cosigner) > 0 {
		o.Signed, o.Cosigners, err = opts.Cosigners()
	}
	return o, err
}

// SubmitAndShow submits an action of the operator in --operator-key, and prints the result.
func (opts *OperatorOptions) SubmitAndShow(
	cmd *cobra.Command, region *client.Client, a operate.Action, format string, args ...any,
) error {
	o, err := opts.Operator(cmd, region)
	if err != nil {
		return err
	}
	r, err := o.Do(cmd.Context(), a)
	if err != nil {
		return err
	}
	return ShowReceipt(cmd, r, format, args...)
}

// ShowReceipt prints the result of an accepted action, followed by the index of its entry.
func ShowReceipt(cmd *cobra.Command, r *outcome.Receipt, format string, args ...any) error {
	args = append(args, cli.OrZero(r.Index), r.Region)
	return cli.Showf(cmd, r, format+", entry %d of region %s\n", args...)
}

const cosignerHelp = "another operator's key `file`, or the signature from the command they sent you, if the region " +
	"requires multiple operators; can be repeated"

// ExplainCosigning adds what another operator must run, or should have run, to an error about signatures.
func ExplainCosigning(cmd *cobra.Command, err error) error {
	if errors.Is(err, operate.ErrCosignature) {
		return fmt.Errorf("--cosigner: %w: run the exact command that the other operator sent you%s",
			err, sameFileAdvice(cmd))
	}
	if u, ok := errors.AsType[*operate.MissingSignaturesError](err); ok {
		// If this operator has a login, the other one is likely to have one too.
		ownKey := ""
		if cmd.Flags().Changed("operator-key") {
			ownKey = " --operator-key FILE"
		}

		command := fmt.Sprintf("%s --cosigner %s%s", sameCommand(cmd, u.Leaves), u.Signed, ownKey)
		return &CosignError{
			fmt.Sprintf("Region %s of %s requires %d operator signatures for this change and has %d. Nothing has "+
				"changed yet. Another operator must run this command by %s%s:\n\n  %s",
				u.Region, u.Federation, u.Needed, u.Have, formatDeadline(u.Signed), sameFileAdvice(cmd),
				format.Command(command)),
		}
	}

	return err
}

// CosignError is an error that says what another operator must do before anything changes.
type CosignError struct{ says string }

func (u *CosignError) Error() string { return u.says }

// Cosigners reads the values of --cosigner: existing signatures, and keys that must still sign.
func (opts *OperatorOptions) Cosigners() (signed *federation.Cosigners, keys []pci.Signer, err error) {
	signed = &federation.Cosigners{}
	for _, text := range opts.Cosigner {
		if _, err := os.Stat(text); err == nil {
			key, err := cli.OpenKeyFile(text)
			if err != nil {
				return nil, nil, err
			}
			keys = append(keys, key)
			continue
		}

		if len(signed.Signatures) > 0 {
			return nil, nil, usage.Errorf(
				"--cosigner: pass only the last operator's value, which includes all earlier signatures")
		}
		if signed, err = federation.ParseCosigners(text); err != nil {
			return nil, nil, usage.Errorf("--cosigner %.20s…: no such file, and %w", text, err)
		}
		if signed.Expired(time.Now().UnixMilli()) {
			return nil, nil, fmt.Errorf(
				"--cosigner: the other operators' signatures expired at %s: start over without them",
				formatDeadline(signed))
		}
	}

	return signed, keys, nil
}

// formatDeadline returns the time with its zone, because the next operator may be in another one.
func formatDeadline(c *federation.Cosigners) string {
	return time.UnixMilli(c.AtMillis + federation.CosignedMillisMax).Format("2006-01-02 15:04 MST")
}

// sameFileAdvice says that the other operator needs the same document or the same keys, if the command reads any.
func sameFileAdvice(cmd *cobra.Command) string {
	if keys := cmd.Flags().Lookup("new-keys"); keys != nil && keys.Changed {
		return ", with the same keys in " + keys.Value.String()
	}

	for _, path := range cmd.Flags().Args() {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return ", with the same file " + path
		}
	}
	return ""
}

// sameCommand returns the command for another operator, without this operator's keys and node. See
// [operate.MissingSignaturesError] for leaves.
func sameCommand(cmd *cobra.Command, leaves string) string {
	line := cmd.CommandPath()
	add := func(words ...string) {
		for _, w := range words {
			if quoted, err := syntax.Quote(w, syntax.LangPOSIX); err == nil {
				w = quoted
			}
			line += " " + w
		}
	}
	if leaves != "" {
		add(leaves)
	} else {
		add(cmd.Flags().Args()...)
	}

	cmd.Flags().Visit(func(f *pflag.Flag) {
		switch f.Name {
		case "operator-key", "cosigner", "json", "yes", "timeout", target.NodeFlag, target.TokenFlag,
			target.ContextFlag:
			return
		}
		if f.Value.Type() == "bool" { // a word after it would be an argument
			line += " --" + strings.TrimSuffix(f.Name+"="+f.Value.String(), "=true")
			return
		}
		for _, v := range option.Values(f) {
			add("--"+f.Name, v)
		}
	})

	return line
}

// DefaultToApprover chooses the key that approves calls, unless the user has another key or a login. After `bizra up`
// without a team, that key is the region's operator.
func (opts *OperatorOptions) DefaultToApprover(login string) error {
	home, err := target.HomeIfSetUp()
	if opts.OperatorKey == "" && home != nil && login == "" {
		opts.OperatorKey = home.ApproverPath()
	}
	return err
}

// HandOverError returns the error that gives commands to the next operator. how continues "must run this".
func HandOverError(u *operate.MissingSignaturesError, how string, commands ...string) error {
	return &CosignError{fmt.Sprintf(
		"Region %s of %s requires %d operator signatures for this change and has %d. Another operator must run this "+
			"command by %s%s:\n\n  %s",
		u.Region, u.Federation, u.Needed, u.Have, formatDeadline(u.Signed), how,
		format.Command(strings.Join(commands, "\n  ")))}
}
