package main

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/userfile"
)

type keygenOptions struct {
	out    string
	public string
}

func newKeygenCommand() *cobra.Command {
	opts := &keygenOptions{}
	cmd := &cobra.Command{
		Use:   "keygen --out FILE",
		Short: "Create a key for an agent or an operator",
		Args:  takes(),
		Long: `keygen creates an Ed25519 key, writes it to a new file that only you may read, and prints the public
key. The file has OpenSSH's format, so ssh-add and ssh-keygen can use it.

With --public, it prints the public key of an existing file instead. The file can be any key that other commands accept:
a key from keygen, an Ed25519 key from ssh-keygen or openssl, or a public key file (*.pub) whose private key is in an
SSH agent.`,
		Example: "  bizra keygen --out agent.key\n  bizra keygen --public id_ed25519.pub",
		RunE:    opts.run,
	}

	cmd.Flags().StringVar(&opts.out, "out", "", "file for the new key; it must not exist")
	cmd.Flags().StringVar(&opts.public, "public", "", "print the public key of this existing key `file`")
	return cmd
}

func (opts *keygenOptions) run(cmd *cobra.Command, _ []string) error {
	if isGiven(cmd, "public") {
		key, err := openKey("public", opts.public, "name a key file")
		if err != nil {
			return err
		}
		return showPublic(cmd, opts.public, key)
	}

	if err := need("out", opts.out, "name the file for the new key"); err != nil {
		return err
	}

	key := newKey()
	if err := userfile.SaveKey(key, opts.out); err != nil {
		return err
	}
	if terminalWidth(cmd.OutOrStdout()) > 0 && !asJSON(cmd) {
		note(cmd, "Wrote the secret key to %s. Its public key is:", opts.out)
	}
	return showPublic(cmd, opts.out, key)
}

func showPublic(cmd *cobra.Command, file string, key pci.Signer) error {
	public := federation.Key(key.Public()).String()
	return showf(cmd, map[string]string{"file": file, "public_key": public}, "%s\n", public)
}

// openKeyFile opens a key file of any kind. See [keyfile.Open].
func openKeyFile(path string) (pci.Signer, error) { return keyfile.Open(path, passphraseOf(path)) }

func passphraseOf(path string) func() ([]byte, error) {
	return func() ([]byte, error) { return askPassphrase("passphrase of " + format.Tilde(path) + ": ") }
}

// newKey returns a new key. Go's source of randomness never fails.
func newKey() *pci.PrivateKey { return must(pci.GenerateKey()) }

// openKey opens the key file at path, which is the value of a flag. what tells the user what to give if it is empty.
func openKey(flag, path, what string) (pci.Signer, error) {
	if err := need(flag, path, what); err != nil {
		return nil, err
	}

	key, err := openKeyFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("--%s: there is no file %s: `bizra keygen --out %s` creates an agent's key, "+
			"`bizra federation new` the keys of operators",
			flag, path, format.Shell(path))
	}
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	return key, nil
}
