package pci

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
)

// KeyFileBytesMax is the maximum size of a key file. An Ed25519 key file is about 400 bytes.
const KeyFileBytesMax = 4096

const (
	keyFileMode        os.FileMode = 0o600
	groupOtherPermMask os.FileMode = 0o077
	pemTypePKCS8                   = "PRIVATE KEY"
	redacted                       = "pci.PrivateKey(redacted)"
)

// ErrKeyDamaged means that a key file does not contain an intact key of any kind.
var ErrKeyDamaged = errors.New("the file is damaged or is not a private key: restore it from a backup. " +
	"If you have none, move it aside before you create and register a new key")

// Signer signs with an Ed25519 key. It may be a [PrivateKey] or an external key, such as one in a hardware token, in
// which case Sign can fail.
type Signer interface {
	Public() [32]byte
	Sign(message []byte) ([64]byte, error)
}

// PrivateKey is an Ed25519 private key. It is redacted when formatted by fmt, encoding/json or log/slog. Create one
// with [GenerateKey], [NewKeyFromSeed] or [LoadKey]. Methods on a zero PrivateKey panic.
type PrivateKey struct {
	// secret is a closure so that fmt cannot leak the key. If a PrivateKey is in an unexported field of another struct,
	// fmt bypasses its methods. It could then print the data behind a pointer, but prints only the address of a
	// function.
	secret func() ed25519.PrivateKey
}

// newKey wraps key in a closure, whose contents fmt cannot print.
func newKey(key ed25519.PrivateKey) *PrivateKey {
	return &PrivateKey{func() ed25519.PrivateKey { return key }}
}

// GenerateKey returns a new random key.
func GenerateKey() (*PrivateKey, error) {
	var seed [32]byte
	if _, err := rand.Read(seed[:]); err != nil {
		return nil, fmt.Errorf("generating key: %w", err)
	}
	return NewKeyFromSeed(seed), nil
}

// NewKeyFromSeed returns the key derived from an RFC 8032 seed.
func NewKeyFromSeed(seed [32]byte) *PrivateKey {
	return newKey(ed25519.NewKeyFromSeed(seed[:]))
}

// Public returns the public key.
func (k *PrivateKey) Public() [32]byte {
	return [32]byte(k.secret()[ed25519.SeedSize:])
}

// Seed returns the RFC 8032 seed, which must be kept secret.
func (k *PrivateKey) Seed() [32]byte {
	return [32]byte(k.secret()[:ed25519.SeedSize])
}

// Sign returns the Ed25519 signature of message. It is deterministic, and the error is always nil. Signing uses the
// same library as verification; it runs in constant time and is twice as fast as the standard library.
func (k *PrivateKey) Sign(message []byte) ([64]byte, error) {
	return [64]byte(voi.Sign(voi.PrivateKey(k.secret()), message)), nil
}

// LoadKey reads an unencrypted Ed25519 key file in OpenSSH format, or in the PKCS #8 format that OpenSSL writes. It
// returns an error if the file's permissions allow access by other users.
func LoadKey(path string) (*PrivateKey, error) {
	key, err := loadKey(path)
	if err != nil {
		return nil, fmt.Errorf("reading key file %s: %w", path, err)
	}
	return key, nil
}

// loadKey implements [LoadKey]. It checks the file's type, permissions and size before parsing it.
func loadKey(path string) (*PrivateKey, error) {
	// Check the file type first, because opening a named pipe would block until it has a writer.
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}

	f, err := os.Open(path) //nolint:gosec // the operator names the file
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if others := info.Mode().Perm() & groupOtherPermMask; others != 0 {
		return nil, fmt.Errorf("permissions %04o are too open: run chmod 600 %s",
			info.Mode().Perm(), path)
	}

	data, err := io.ReadAll(io.LimitReader(f, KeyFileBytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(data) > KeyFileBytesMax {
		return nil, fmt.Errorf("file exceeds the limit of %d bytes", KeyFileBytesMax)
	}
	return ParseKey(data)
}

// ParseKey parses the contents of a key file: a single PEM block in OpenSSH or PKCS #8 format. It returns
// [ErrKeyDamaged] for damage, except in the seed of a PKCS #8 key, which has no redundancy.
func ParseKey(data []byte) (*PrivateKey, error) {
	block, rest := pem.Decode(data)
	if block == nil {
		return nil, ErrKeyDamaged
	}
	if len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("must contain exactly one PEM block and no trailing data")
	}

	switch block.Type {
	case pemTypeOpenSSH:
		if key := parseOpenSSH(block.Bytes); key != nil {
			return newKey(key), nil
		}
		if isOtherOpenSSHKey(block.Bytes) {
			return nil, errors.New("must contain an Ed25519 key without a passphrase")
		}
		return nil, ErrKeyDamaged
	case pemTypePKCS8:
		parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			// Drop the parser's error, because it could quote key material.
			return nil, ErrKeyDamaged
		}
		key, ok := parsed.(ed25519.PrivateKey)
		if !ok {
			return nil, fmt.Errorf("not an Ed25519 key (got %T)", parsed)
		}
		return newKey(key), nil
	}

	return nil, fmt.Errorf("must contain a PEM block of type %s or %s", pemTypeOpenSSH, pemTypePKCS8)
}

// Save writes the key in OpenSSH format to a new file that only its owner can read. It returns once the file and its
// directory entry are durable. It never overwrites an existing file.
func (k *PrivateKey) Save(path string) error {
	data := pem.EncodeToMemory(&pem.Block{Type: pemTypeOpenSSH, Bytes: marshalOpenSSH(k.secret())})
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, keyFileMode) //nolint:gosec // the operator names the file
	if err != nil {
		return fmt.Errorf("creating key file: %w", err)
	}
	if err := writeDurably(f, data); err != nil {
		// Remove the partial file. Save never overwrites, so it would block the next attempt.
		return errors.Join(fmt.Errorf("writing key file %s: %w", path, err), os.Remove(path))
	}
	return nil
}

// writeDurably writes data to the newly created file f, then syncs and closes it.
func writeDurably(f *os.File, data []byte) error {
	_, err := f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}

	// Sync the directory too, or a crash could lose the new directory entry.
	dir, err := os.Open(filepath.Dir(f.Name()))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// String returns a placeholder instead of the key.
func (PrivateKey) String() string { return redacted }

// GoString returns a placeholder instead of the key.
func (PrivateKey) GoString() string { return redacted }

// Format writes a placeholder instead of the key, regardless of the verb.
func (PrivateKey) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, redacted) }

// MarshalJSON returns a placeholder instead of the key.
func (PrivateKey) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }

// MarshalText returns a placeholder instead of the key.
func (PrivateKey) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// LogValue returns a placeholder instead of the key.
func (PrivateKey) LogValue() slog.Value { return slog.StringValue(redacted) }
