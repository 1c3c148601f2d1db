package proofcmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/userfile"
)

type keygenOptions struct {
	out    string
	public string
}

// NewCmdKeygen returns `bizra keygen`.
func NewCmdKeygen() *cobra.Command {
	opts := &keygenOptions{}
	cmd := &cobra.Command{
		Use:   "keygen --out FILE",
		Short: "Generate a key for an agent or operator",
		Args:  cli.ExactArgs(),
		Long: `Generate an Ed25519 key, write it to a new file that only you can read, and print the public key. The
file is in OpenSSH format, so it also works with ssh-add and ssh-keygen.

Use --public to print the public key of an existing file instead. This accepts keys from keygen, Ed25519
keys from ssh-keygen or openssl, and public key files (*.pub) whose private key is in an SSH agent.`,
		Example: "  bizra keygen --out agent.key\n  bizra keygen --public id_ed25519.pub",
		RunE:    opts.run,
	}

	cmd.Flags().StringVar(&opts.out, "out", "", "path to the new key file, which must not already exist")
	cmd.Flags().StringVar(&opts.public, "public", "", "print the public key of this existing key `file`")
	return cmd
}

func (opts *keygenOptions) run(cmd *cobra.Command, _ []string) error {
	if option.IsGiven(cmd, "public") {
		key, err := cli.OpenKey("public", opts.public, "specify a key file")
		if err != nil {
			return err
		}
		return showPublic(cmd, opts.public, key)
	}

	if err := option.Require("out", opts.out, "specify a path for the new key"); err != nil {
		return err
	}

	key := cli.Must(pci.GenerateKey()) // Go's source of randomness never fails
	if err := userfile.SaveKey(key, opts.out); err != nil {
		return err
	}
	if terminal.Width(cmd.OutOrStdout()) > 0 && !cli.WantsJSON(cmd) {
		cli.Note(cmd, "Wrote the private key to %s. The public key is:", opts.out)
	}
	return showPublic(cmd, opts.out, key)
}

func showPublic(cmd *cobra.Command, file string, key pci.Signer) error {
	public := federation.Key(key.Public()).String()
	return cli.Showf(cmd, map[string]string{"file": file, "public_key": public}, "%s\n", public)
}
