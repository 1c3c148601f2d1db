package main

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

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const operatorKeyHelp = "name the key file of an operator of the region, such as operators/eu.key, " +
	"or run `bizra login`"

// operatorOptions name the operators who sign an action.
type operatorOptions struct {
	operatorKey string
	cosigner    []string
}

func (opts *operatorOptions) addOperatorFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&opts.operatorKey, "operator-key", "", "key file of an operator (default: from your login)")
}

// addChangeFlags adds the flags of a command that changes a region's document, voters or children.
func (opts *operatorOptions) addChangeFlags(cmd *cobra.Command) {
	opts.addOperatorFlags(cmd)
	cmd.Flags().StringArrayVar(&opts.cosigner, "cosigner", nil, cosignerHelp)
}

// operator returns the operator in --operator-key or of the login, with those in --cosigner.
func (opts *operatorOptions) operator(cmd *cobra.Command, region *client.Client) (o *operate.Operator, err error) {
	adviseBackup := func(a operate.Action) {
		if a.Revokes() && !asJSON(cmd) {
			note(cmd, "Run `bizra ledger backup` as soon as this is in force: "+
				"a restore from an earlier backup would undo it.")
		}
	}
	o = &operate.Operator{Client: region, Logf: noter(cmd), Accepted: adviseBackup}
	o.Confirm = func(ctx context.Context, digest [32]byte) error {
		mine, err := loginOf(cmd)
		if mine == nil {
			return err
		}
		return mine.Confirm(ctx, region, digest)
	}

	o.Key, err = openOperatorKey(cmd, opts.operatorKey)
	if err == nil && len(opts.cosigner) > 0 {
		o.Signed, o.Cosigners, err = opts.cosigners()
	}
	return o, err
}

// asOperator submits an action of the operator in --operator-key, and prints the result.
func (opts *operatorOptions) asOperator(
	cmd *cobra.Command, region *client.Client, a operate.Action, format string, args ...any,
) error {
	o, err := opts.operator(cmd, region)
	if err != nil {
		return err
	}
	r, err := o.Do(cmd.Context(), a)
	if err != nil {
		return err
	}
	return done(cmd, r, format, args...)
}

// noter returns [note] for a package.
func noter(cmd *cobra.Command) func(format string, args ...any) {
	return func(format string, args ...any) { note(cmd, format, args...) }
}

// done prints the result of an operator's action.
func done(cmd *cobra.Command, r *wire.Receipt, format string, args ...any) error {
	args = append(args, orZero(r.Index), r.Region)
	return showf(cmd, r, format+", entry %d of region %s\n", args...)
}

// orZero returns an optional number of a receipt, or 0 if it is missing.
func orZero(number *int64) int64 {
	if number == nil {
		return 0
	}
	return *number
}

const cosignerHelp = "another operator's key `file`, or the text from the command that this operator sent you, " +
	"if the region needs several operators; may be repeated"

// explainedToOperator adds what another operator must run, or should have run, to an error about signatures.
func explainedToOperator(cmd *cobra.Command, err error) error {
	if errors.Is(err, operate.ErrCosignature) {
		return fmt.Errorf("--cosigner: %w: run exactly the command that the other operator sent you%s",
			err, sameFile(cmd))
	}
	if u, ok := errors.AsType[*operate.MissingSignaturesError](err); ok {
		// If this operator has a login, the other one is likely to have one too.
		ownKey := ""
		if cmd.Flags().Changed("operator-key") {
			ownKey = " --operator-key FILE"
		}

		return &unfinished{
			fmt.Sprintf("Region %s of %s needs %d operators for this, and %d signed. Nothing has changed yet. "+
				"Another operator must run this by %s%s:\n\n  %s --cosigner %s%s",
				u.Region, u.Federation, u.Needed, u.Have, shownUntil(u.Signed), sameFile(cmd),
				sameCommand(cmd, u.Leaves), u.Signed, ownKey),
		}
	}

	return err
}

// unfinished is an error that says what another operator must do before anything changes.
type unfinished struct{ says string }

func (u *unfinished) Error() string { return u.says }

// cosigners reads the values of --cosigner: existing signatures, and keys that must still sign.
func (opts *operatorOptions) cosigners() (signed *federation.Cosigners, keys []pci.Signer, err error) {
	signed = &federation.Cosigners{}
	for _, text := range opts.cosigner {
		if _, err := os.Stat(text); err == nil {
			key, err := openKeyFile(text)
			if err != nil {
				return nil, nil, err
			}
			keys = append(keys, key)
			continue
		}

		if len(signed.Signatures) > 0 {
			return nil, nil, usagef(
				"--cosigner: give only the text of the last operator: it contains all earlier signatures")
		}
		if signed, err = federation.ParseCosigners(text); err != nil {
			return nil, nil, usagef("--cosigner %.20s…: there is no such file, and %w", text, err)
		}
		if signed.Expired(time.Now().UnixMilli()) {
			return nil, nil, fmt.Errorf(
				"--cosigner: the signatures of the other operators expired at %s: start again without them",
				shownUntil(signed))
		}
	}

	return signed, keys, nil
}

// shownUntil returns the time with its zone, because the next operator may be in another one.
func shownUntil(c *federation.Cosigners) string {
	return time.UnixMilli(c.AtMillis + federation.CosignedMillisMax).Format("2006-01-02 15:04 MST")
}

// sameFile says that the other operator needs the same document, if the command reads one.
func sameFile(cmd *cobra.Command) string {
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
		case "operator-key", "cosigner", nodeFlag, tokenFlag, contextFlag, "json", "yes", "timeout":
			return
		}
		if f.Value.Type() == "bool" { // a word after it would be an argument
			line += " --" + strings.TrimSuffix(f.Name+"="+f.Value.String(), "=true")
			return
		}
		for _, v := range valuesOf(f) {
			add("--"+f.Name, v)
		}
	})

	return line
}
