package keyfile_test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// checkDamageIsReported checks that a damaged key file opens as the same key, or is reported as damaged.
func checkDamageIsReported(t *testing.T, what string, key pci.Signer, err error, want *pci.PrivateKey) {
	t.Helper()
	switch {
	case err == nil && key.Public() != want.Public():
		t.Errorf("%s: opened another key", what)
	case err != nil && !strings.Contains(err.Error(), "is damaged"):
		t.Errorf("%s: got %q, want that the file is damaged", what, err)
	}
}

func TestOpen_ReportsDamagedKey(t *testing.T) {
	want, path := pci.NewKeyFromSeed([32]byte{1}), filepath.Join(t.TempDir(), "key")
	check.NoError(t, want.Save(path))
	intact := check.Must(os.ReadFile(path))

	for at := range intact {
		flipped := bytes.Clone(intact)
		flipped[at] ^= 1 << (at % 3)
		for kind, text := range map[string][]byte{"flipped": flipped, "truncated": intact[:at]} {
			what := fmt.Sprint(kind, " at ", at)
			check.NoError(t, os.WriteFile(path, text, 0o600))

			key, err := keyfile.Open(path, nil)
			checkDamageIsReported(t, what, key, err, want)
			if keyfile.IsMalformed(path) != (err != nil) || keyfile.NeedsPassphrase(path) {
				t.Errorf("%s: IsMalformed or NeedsPassphrase disagrees with the result %v", what, err)
			}

			key, err = pci.LoadKey(path)
			checkDamageIsReported(t, what, key, err, want)
		}
	}
}

func TestOpen_ReportsDamagedEncryptedKey(t *testing.T) {
	const passphrase = "correct horse"
	path := filepath.Join(t.TempDir(), "key")
	want := check.Must(keyfile.Create(path, []byte(passphrase)))
	intact, _ := pem.Decode(check.Must(os.ReadFile(path)))

	// Each decryption takes a noticeable time, so try one byte of each kind.
	for field, at := range map[string]int{
		"magic": 0, "cipher": 20, "KDF": 35, "salt": 50, "rounds": 63, "key type": 80, "length": 128, "seed": 205,
	} {
		damaged := &pem.Block{Type: intact.Type, Bytes: bytes.Clone(intact.Bytes)}
		damaged.Bytes[at] ^= 1
		check.NoError(t, os.WriteFile(path, pem.EncodeToMemory(damaged), 0o600))

		key, err := keyfile.OpenProtected(path, fixedPassphrase(passphrase))
		checkDamageIsReported(t, field, key, err, want)
		if err == nil {
			t.Errorf("%s: the damage had no effect", field)
		}
	}
}

func TestOpen_DoesNotCallOtherKeyTypeDamaged(t *testing.T) {
	other := check.Must(ssh.MarshalPrivateKey(check.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), ""))
	path := filepath.Join(t.TempDir(), "key")
	check.NoError(t, os.WriteFile(path, pem.EncodeToMemory(other), 0o600))

	if _, err := keyfile.Open(path, nil); !strings.Contains(fmt.Sprint(err), "must contain an Ed25519 key") {
		t.Errorf("got %v, want that the key must be an Ed25519 key", err)
	}
}
