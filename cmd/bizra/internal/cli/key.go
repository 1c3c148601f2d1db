package cli

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/bizra/bizra/cmd/bizra/internal/option"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
)

// OpenKeyFile opens a key file of any kind. See [keyfile.Open].
func OpenKeyFile(path string) (pci.Signer, error) { return keyfile.Open(path, PassphraseOf(path)) }

// OpenKey opens the key file at path, which is the value of a flag. what tells the user what to give if it is empty.
func OpenKey(flag, path, what string) (pci.Signer, error) {
	if err := option.Require(flag, path, what); err != nil {
		return nil, err
	}

	key, err := OpenKeyFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("--%s: file %s not found: create an agent key with `bizra keygen --out %s`, or "+
			"operator keys with `bizra federation new`",
			flag, path, format.Shell(path))
	}
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	return key, nil
}

// PassphraseOf returns a function that prompts for the passphrase of a key file.
func PassphraseOf(path string) func() ([]byte, error) {
	return func() ([]byte, error) { return terminal.ReadPassphrase("Passphrase for " + format.Tilde(path) + ": ") }
}
