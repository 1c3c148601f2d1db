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

// KeyFileBytesMax is the most bytes of a key file. An Ed25519 key needs about 400.
const KeyFileBytesMax = 4096

const (
	keyFileMode   os.FileMode = 0o600
	keyFileOthers os.FileMode = 0o077
	pemTypePKCS8              = "PRIVATE KEY"
	redacted                  = "pci.PrivateKey(redacted)"
)

// Signer signs with an Ed25519 key: a [PrivateKey], or one elsewhere, such as in a hardware token. Then Sign can fail.
type Signer interface {
	Public() [32]byte
	Sign(message []byte) ([64]byte, error)
}

// PrivateKey is an Ed25519 key. fmt, encoding/json and log/slog never print it, but a fixed text instead. Make one with
// [GenerateKey], [NewKeyFromSeed] or [LoadKey]. The methods of a zero PrivateKey panic.
type PrivateKey struct {
	// If a PrivateKey is in an unexported field of another struct, fmt does not call its methods. It prints only the
	// address of a function, but could print the content behind a pointer.
	secret func() ed25519.PrivateKey
}

func newKey(key ed25519.PrivateKey) *PrivateKey {
	return &PrivateKey{func() ed25519.PrivateKey { return key }}
}

// GenerateKey returns a new random key.
func GenerateKey() (*PrivateKey, error) {
	var seed [32]byte
	if _, err := rand.Read(seed[:]); err != nil {
		return nil, fmt.Errorf("drawing a key: %w", err)
	}
	return NewKeyFromSeed(seed), nil
}

// NewKeyFromSeed returns the key with an RFC 8032 seed.
func NewKeyFromSeed(seed [32]byte) *PrivateKey {
	return newKey(ed25519.NewKeyFromSeed(seed[:]))
}

// Public returns the public key.
func (k *PrivateKey) Public() [32]byte {
	return [32]byte(k.secret()[ed25519.SeedSize:])
}

// Seed returns the RFC 8032 seed. It is secret.
func (k *PrivateKey) Seed() [32]byte {
	return [32]byte(k.secret()[:ed25519.SeedSize])
}

// Sign returns the Ed25519 signature of a message. It is deterministic, and the error is always nil.
// The library that verifies signatures also signs, in constant time, and twice as fast as the standard library.
func (k *PrivateKey) Sign(message []byte) ([64]byte, error) {
	return [64]byte(voi.Sign(voi.PrivateKey(k.secret()), message)), nil
}

// LoadKey reads an Ed25519 key file without a passphrase. The format is that of OpenSSH, or PKCS #8, which OpenSSL
// writes. LoadKey refuses a file if its mode gives other users access.
func LoadKey(path string) (*PrivateKey, error) {
	key, err := loadKey(path)
	if err != nil {
		return nil, fmt.Errorf("reading key file %s: %w", path, err)
	}
	return key, nil
}

func loadKey(path string) (*PrivateKey, error) {
	// Check this before opening, because opening a named pipe would wait for a writer.
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if !info.Mode().IsRegular() {
		return nil, errors.New("it is not a regular file")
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
	if others := info.Mode().Perm() & keyFileOthers; others != 0 {
		return nil, fmt.Errorf("its mode is %04o, so others may use the key: run chmod 600 %s",
			info.Mode().Perm(), path)
	}

	text, err := io.ReadAll(io.LimitReader(f, KeyFileBytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(text) > KeyFileBytesMax {
		return nil, fmt.Errorf("it has more than %d bytes", KeyFileBytesMax)
	}
	return parseKey(text)
}

// parseKey parses the content of a key file.
func parseKey(data []byte) (*PrivateKey, error) {
	block, rest := pem.Decode(data)
	if block == nil || len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("it must hold one PEM block and nothing after it")
	}

	switch block.Type {
	case pemTypeOpenSSH:
		if key := parseOpenSSH(block.Bytes); key != nil {
			return newKey(key), nil
		}
		return nil, errors.New("it must hold an Ed25519 key without a passphrase")
	case pemTypePKCS8:
		parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			// The parser's error could quote the key.
			return nil, errors.New("its PEM block is not a PKCS #8 key")
		}
		key, ok := parsed.(ed25519.PrivateKey)
		if !ok {
			return nil, fmt.Errorf("it holds a key of another kind than Ed25519 (%T)", parsed)
		}
		return newKey(key), nil
	}

	return nil, fmt.Errorf("it must hold a PEM block of type %s or %s", pemTypeOpenSSH, pemTypePKCS8)
}

// Save writes the key in the format of OpenSSH to a new file that only its owner can read. It returns when the file and
// its name are durable. It never overwrites a file.
func (k *PrivateKey) Save(path string) error {
	text := pem.EncodeToMemory(&pem.Block{Type: pemTypeOpenSSH, Bytes: marshalOpenSSH(k.secret())})
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, keyFileMode) //nolint:gosec // the operator names the file
	if err != nil {
		return fmt.Errorf("creating key file: %w", err)
	}
	if err := writeDurably(f, text); err != nil {
		// An incomplete file would block the next attempt.
		return errors.Join(fmt.Errorf("writing key file %s: %w", path, err), os.Remove(path))
	}
	return nil
}

func writeDurably(f *os.File, data []byte) error {
	_, err := f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}

	dir, err := os.Open(filepath.Dir(f.Name()))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// String returns a fixed text instead of the key.
func (PrivateKey) String() string { return redacted }

// GoString returns a fixed text instead of the key.
func (PrivateKey) GoString() string { return redacted }

// Format writes a fixed text instead of the key, whatever the verb.
func (PrivateKey) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, redacted) }

// MarshalJSON returns a fixed text instead of the key.
func (PrivateKey) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }

// MarshalText returns a fixed text instead of the key.
func (PrivateKey) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// LogValue returns a fixed text instead of the key.
func (PrivateKey) LogValue() slog.Value { return slog.StringValue(redacted) }
