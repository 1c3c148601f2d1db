package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/node/login"
)

// passphraseVariable gives scripts a way to unlock the operator key of a context.
const passphraseVariable = "BIZRA_PASSPHRASE" //nolint:gosec // the name, not a passphrase

type loginOptions struct {
	operatorKey string
}

func newLoginCommand() *cobra.Command {
	opts := &loginOptions{}
	cmd := &cobra.Command{
		Use:     "login [INVITATION]",
		Short:   "Log in to a region, so that commands need no address, key or token",
		Args:    takes("an invitation"),
		Example: "  bizra login bz1…",
		RunE:    func(cmd *cobra.Command, args []string) error { return opts.redeem(cmd, args[0]) },
	}

	cmd.Flags().StringVar(&opts.operatorKey, "operator-key", "",
		"`file` of an existing operator key, or its *.pub if an SSH agent has it (default: a new key with a passphrase)")
	return cmd
}

// redeem logs in with an invitation.
func (opts *loginOptions) redeem(*cobra.Command, string) error {
	return errors.ErrUnsupported
}

// begin stores the keys of a new context, or returns the context that the same invitation has begun.
func (opts *loginOptions) begin(cmd *cobra.Command, req login.Request) (*login.Context, error) {
	store, err := login.Find()
	if err != nil {
		return nil, err
	}

	req.Name, _ = cmd.Flags().GetString("context")
	req.OperatorKey = opts.operatorKey
	req.Passphrase = newOperatorPassphrase
	return store.Begin(req)
}

// operatorPassphrase returns the passphrase of a context's operator key.
func operatorPassphrase() ([]byte, error) {
	if passphrase := os.Getenv(passphraseVariable); passphrase != "" {
		return []byte(passphrase), nil
	}

	passphrase, err := askPassphrase("Passphrase for your operator key: ")
	if err != nil && !errors.Is(err, errInterrupted) {
		return nil, fmt.Errorf("%w; a script can set $%s, or use an SSH agent", err, passphraseVariable)
	}
	return passphrase, err
}

// newOperatorPassphrase asks twice, because a typing error would lock the operator out.
func newOperatorPassphrase() ([]byte, error) {
	passphrase, err := operatorPassphrase()
	if err != nil || os.Getenv(passphraseVariable) != "" {
		return passphrase, err
	}

	again, err := askPassphrase("Repeat it: ")
	if err == nil && !bytes.Equal(passphrase, again) {
		return nil, errors.New("the passphrases differ: nothing changed, so run the command again")
	}
	return passphrase, err
}
