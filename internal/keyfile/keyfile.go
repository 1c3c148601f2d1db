// Package keyfile loads Ed25519 key files. [Open] supports unencrypted private keys (see [pci.LoadKey]),
// passphrase-protected private keys, and OpenSSH public keys. With a public key, signing is delegated to the SSH agent,
// which may be backed by a hardware token.
package keyfile

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/pci"
)

// ErrPassphrase is returned for a passphrase that does not decrypt the key.
var ErrPassphrase = errors.New("incorrect passphrase")

const passphraseBytesMin = 8

// CheckPassphrase returns an error if [Create] would refuse the passphrase.
func CheckPassphrase(passphrase []byte) error {
	if len(passphrase) < passphraseBytesMin {
		return fmt.Errorf("the passphrase has only %d characters: "+
			"use at least %d so that an agent cannot guess it and approve its own calls",
			len(passphrase), passphraseBytesMin)
	}
	return nil
}

// Create makes a key, encrypts it with the passphrase and writes it to a new file. ssh-keygen can show it or change its
// passphrase. The public key is written beside it, to path with ".pub".
func Create(path string, passphrase []byte) (*pci.PrivateKey, error) {
	key, err := pci.GenerateKey()
	if err != nil {
		return nil, err
	}
	if err := SaveProtected(key, path, passphrase); err != nil {
		return nil, err
	}
	return key, nil
}

// SaveProtected is [Create] for an existing key.
func SaveProtected(key *pci.PrivateKey, path string, passphrase []byte) error {
	if err := CheckPassphrase(passphrase); err != nil {
		return err
	}

	seed := key.Seed()
	private := ed25519.NewKeyFromSeed(seed[:])
	block, err := ssh.MarshalPrivateKeyWithPassphrase(private, "bizra", passphrase)
	if err != nil {
		return fmt.Errorf("encrypt the key: %w", err)
	}

	privateErr := durable.Create(path, pem.EncodeToMemory(block), 0o600)
	publicErr := savePublic(key.Public(), path+".pub")
	if err := errors.Join(privateErr, publicErr); err != nil {
		return fmt.Errorf("write the key: %w", err)
	}
	return nil
}

// Save writes a key to a new file, from which [Open] opens it again. The file has only the public key if an SSH agent
// has the private one.
func Save(key pci.Signer, path string) error {
	if private, ok := key.(*pci.PrivateKey); ok {
		return private.Save(path)
	}
	return savePublic(key.Public(), path)
}

func savePublic(key [32]byte, path string) error {
	public, err := ssh.NewPublicKey(ed25519.PublicKey(key[:]))
	if err != nil {
		return fmt.Errorf("write the public key: %w", err)
	}
	return durable.Create(path, append(bytes.TrimSpace(ssh.MarshalAuthorizedKey(public)), " bizra\n"...), 0o644)
}

// Open opens the key in a file. If the key has a passphrase, ask returns it. If nobody is there to ask, ask is nil, and
// an SSH agent must respond fast.
func Open(path string, ask func() ([]byte, error)) (pci.Signer, error) {
	text, err := read(path)
	if err != nil {
		return nil, err
	}

	if isPublic(text) || isEncrypted(text) {
		return OpenProtected(path, ask)
	}
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("-----BEGIN")) {
		return nil, fmt.Errorf("%s does not contain a key: if it is damaged, restore it from a backup. Otherwise, "+
			"use a file created by `bizra keygen` or `ssh-keygen`, or a line from `ssh-add -L`", path)
	}

	// LoadKey checks the permissions. It would take a byte order mark for damage, so the decoded text decides that.
	if _, err := pci.LoadKey(path); err != nil && !errors.Is(err, pci.ErrKeyDamaged) {
		return nil, err
	}
	key, err := pci.ParseKey(text)
	if err != nil {
		return nil, fmt.Errorf("reading key file %s: %w", path, err)
	}
	return key, nil
}

// OpenProtected is [Open] for a key that other programs of the same user must not be able to use. It refuses private
// keys without a passphrase.
func OpenProtected(path string, ask func() ([]byte, error)) (pci.Signer, error) {
	text, err := read(path)
	if err != nil {
		return nil, err
	}
	if public, _, _, _, err := ssh.ParseAuthorizedKey(text); err == nil {
		return newAgentKey(path, public, ask != nil)
	}
	if !isEncrypted(text) {
		if _, err := pci.ParseKey(text); err != nil {
			return nil, fmt.Errorf("read key file %s: %w", path, err)
		}
		return nil, fmt.Errorf("%s has no passphrase, so any agent running as your user could use it: "+
			"run `ssh-keygen -p -f %s`", path, path)
	}

	if ask == nil {
		return nil, fmt.Errorf("%s requires a passphrase, which cannot be entered non-interactively: add the key "+
			"to an SSH agent with `ssh-add`, and replace the file with the public key", path)
	}

	passphrase, err := ask()
	if err != nil {
		return nil, err
	}

	return decrypt(path, text, passphrase)
}

// decrypt returns the key in the text of an encrypted key file.
func decrypt(path string, text, passphrase []byte) (pci.Signer, error) {
	parsed, err := ssh.ParseRawPrivateKeyWithPassphrase(text, passphrase)

	// A damaged salt has the same effect as a wrong passphrase.
	if errors.Is(err, x509.IncorrectPasswordError) || len(passphrase) == 0 {
		return nil, fmt.Errorf("open %s: %w, or the file is damaged and must be restored from a backup",
			path, ErrPassphrase)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s (%w): %w", path, err, pci.ErrKeyDamaged)
	}

	private, ok := parsed.(*ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s contains an unsupported key type (%T): use an Ed25519 key", path, parsed)
	}

	// The cipher does not authenticate, so a damaged seed decrypts to another valid key.
	key := pci.NewKeyFromSeed([32]byte(private.Seed()))
	if key.Public() != [32]byte((*private)[ed25519.SeedSize:]) {
		return nil, fmt.Errorf("open %s: %w", path, pci.ErrKeyDamaged)
	}
	return key, nil
}

// NeedsPassphrase reports whether [Open] would ask for the passphrase of a key file.
func NeedsPassphrase(path string) bool {
	text, _ := read(path) // Open reports the error without asking
	return isEncrypted(text)
}

// IsMalformed reports whether a file can be read, but contains neither a private nor a public key.
func IsMalformed(path string) bool {
	text, err := read(path)
	if err != nil {
		return false
	}

	return !isPublic(text) && isDamaged(text)
}

func isPublic(text []byte) bool {
	_, _, _, _, err := ssh.ParseAuthorizedKey(text)
	return err == nil
}

// isEncrypted reports whether text is a private key with a passphrase. Package ssh alone would take any key with a
// damaged cipher name for one.
func isEncrypted(text []byte) bool {
	_, err := ssh.ParseRawPrivateKey(text)
	_, lacksPassphrase := errors.AsType[*ssh.PassphraseMissingError](err)
	return lacksPassphrase && !isDamaged(text)
}

// isDamaged reports whether text is no intact private key, with or without a passphrase.
func isDamaged(text []byte) bool {
	_, err := pci.ParseKey(text)
	return errors.Is(err, pci.ErrKeyDamaged)
}

func read(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read key file: %w", err)
	}
	if !info.Mode().IsRegular() || info.Size() > pci.KeyFileBytesMax {
		return nil, fmt.Errorf("%s is not a key file", path)
	}
	content, err := os.ReadFile(path) //nolint:gosec // the user names the file
	return usertext.Decode(content), err
}

// PublicKey returns the public key of a key that [Create] made. It needs no passphrase.
func PublicKey(path string) ([32]byte, error) {
	if !strings.HasSuffix(path, ".pub") {
		path += ".pub"
	}

	text, err := read(path)
	if err != nil {
		return [32]byte{}, err
	}

	key, _, _, _, err := ssh.ParseAuthorizedKey(text)
	if err != nil {
		return [32]byte{}, fmt.Errorf("read public key file %s: it is damaged (%w): restore it from a backup, "+
			"or from the output of `ssh-keygen -y -f %s`", path, err, strings.TrimSuffix(path, ".pub"))
	}
	return plainKey(path, key)
}

// plainKey returns the bytes of an Ed25519 key. Keys of type sk-ssh-ed25519 sign more than the message, which no node
// can verify.
func plainKey(path string, key ssh.PublicKey) ([32]byte, error) {
	if outer, ok := key.(ssh.CryptoPublicKey); ok && key.Type() == ssh.KeyAlgoED25519 {
		if public, ok := outer.CryptoPublicKey().(ed25519.PublicKey); ok {
			return [32]byte(public), nil
		}
	}
	return [32]byte{}, fmt.Errorf("%s contains a key of type %s: use a key of type %s",
		path, key.Type(), ssh.KeyAlgoED25519)
}
