package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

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
		advice := "check the path"
		if flag == "key" {
			advice = "create an agent key with `bizra keygen --out " + format.Shell(path) + "`"
		}
		return nil, fmt.Errorf("--%s: file %s not found: %s", flag, path, advice)
	}
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	return key, nil
}

// PassphraseOf returns a function that gets the passphrase of a key file. See [ReadPassphrase].
func PassphraseOf(path string) func() ([]byte, error) {
	return func() ([]byte, error) { return ReadPassphrase(format.Tilde(path)) }
}

// PassphraseEnv gives scripts a way to unlock a key.
const PassphraseEnv = "BIZRA_PASSPHRASE"

// ReadPassphrase returns the passphrase in $BIZRA_PASSPHRASE, or else prompts for it. key names the key in the prompt.
func ReadPassphrase(key string) ([]byte, error) {
	if passphrase := os.Getenv(PassphraseEnv); passphrase != "" {
		return []byte(passphrase), nil
	}

	passphrase, err := terminal.ReadPassphrase("Passphrase for " + key + ": ")
	if err != nil && !errors.Is(err, terminal.ErrInterrupted) {
		return nil, fmt.Errorf("%w; in a script, set $%s or use an SSH agent", err, PassphraseEnv)
	}
	return passphrase, err
}
