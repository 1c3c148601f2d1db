package keyfile_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"

	"golang.org/x/crypto/ssh"

	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/testagent"
)

func fixedPassphrase(passphrase string) func() ([]byte, error) {
	return func() ([]byte, error) { return []byte(passphrase), nil }
}

// checkCanSign checks that envelopes signed with a key are valid.
func checkCanSign(t *testing.T, k pci.Signer) {
	t.Helper()
	data, err := pci.FromGo(map[string]any{"call": "x"})
	if err != nil {
		t.Fatal(err)
	}

	e, err := pci.Sign(pci.Draft{AgentType: pci.AgentPAT, AgentID: "ada", Action: "approval.grant", Data: data}, k)
	if err != nil {
		t.Fatal(err)
	}
	if err := e.Verify(); err != nil || e.Sender.PublicKey != k.Public() {
		t.Errorf("the envelope of %x does not verify: %v", k.Public(), err)
	}
}

func TestCreate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "approver.key")
	if _, err := keyfile.Create(path, []byte("short")); err == nil {
		t.Error("a key with a passphrase of 5 characters was made")
	}

	made, err := keyfile.Create(path, []byte("correct horse"))
	if err != nil {
		t.Fatal(err)
	}

	checkCanSign(t, made)
	opened, err := keyfile.Open(path, fixedPassphrase("correct horse"))
	if err != nil || opened.Public() != made.Public() {
		t.Fatalf("opened: %v, %v", opened, err)
	}

	checkCanSign(t, opened)
	if public, err := keyfile.PublicKey(path); err != nil || public != made.Public() {
		t.Errorf("the public key beside it is %x, %v; want %x", public, err, made.Public())
	}
	if _, err := keyfile.Open(path, fixedPassphrase("wrong horse")); !errors.Is(err, keyfile.ErrPassphrase) {
		t.Errorf("with a wrong passphrase: %v", err)
	}
	if _, err := keyfile.Open(path, nil); err == nil || !strings.Contains(err.Error(), "ssh-add") {
		t.Errorf("with nobody to ask for the passphrase: %v", err)
	}
	if _, err := keyfile.Create(path, []byte("correct horse")); !errors.Is(err, os.ErrExist) {
		t.Errorf("made again: %v; the first key must stay", err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode of the key file = %v, %v, want 0600", info.Mode(), err)
	}
}

func TestOpen(t *testing.T) {
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	saved := filepath.Join(t.TempDir(), "saved")
	if err := key.Save(saved); err != nil {
		t.Fatal(err)
	}

	ours, err := os.ReadFile(saved)
	if err != nil {
		t.Fatal(err)
	}
	if parsed, err := ssh.ParseRawPrivateKey(ours); err != nil || !testagent.Ed25519Key(key).Equal(*parsed.(*ed25519.PrivateKey)) {
		t.Errorf("OpenSSH does not read the key that we wrote: %v", err)
	}

	pkcs8, err := x509.MarshalPKCS8PrivateKey(testagent.Ed25519Key(key))
	if err != nil {
		t.Fatal(err)
	}

	openssh, err := ssh.MarshalPrivateKey(testagent.Ed25519Key(key), "ada@example.org")
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, text      string
		open, protected string // what the error says, or "" if there is none
	}{
		{"our format", string(ours), "", "no passphrase"},
		{"PKCS #8", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8})), "", "no passphrase"},
		{"OpenSSH, no passphrase", string(pem.EncodeToMemory(openssh)), "", "no passphrase"},
		{"public key", testagent.PublicLine(key), "", ""},
		{"no key", "hello", "does not contain a key", "is not a private key"},
		{
			"security key",
			"sk-ssh-ed25519@openssh.com AAAAGnNrLXNzaC1lZDI1NTE5QG9wZW5zc2guY29tAAAAIEX/dQ0v4127bEo8eeG1EV0ApO2lWbSnN6RWusn/NjqIAAAABHNzaDo= ada",
			"sk-ssh-ed25519@openssh.com", "sk-ssh-ed25519@openssh.com",
		},
	} {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}

		check := func(function string, k pci.Signer, err error, want string) {
			switch {
			case want == "" && (err != nil || k.Public() != key.Public()):
				t.Errorf("%s of %s: got %v, %v; want the key", function, c.name, k, err)
			case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
				t.Errorf("%s of %s: got the error %v, want one that says %q", function, c.name, err, want)
			}
		}

		k, err := keyfile.Open(path, fixedPassphrase("x"))
		check("Open", k, err, c.open)
		k, err = keyfile.OpenProtected(path, fixedPassphrase("x"))
		check("OpenProtected", k, err, c.protected)
	}
}

// TestOpen_SignsThroughSSHAgent signs with a key in an SSH agent, and tries each way in which an agent can fail.
func TestOpen_SignsThroughSSHAgent(t *testing.T) {
	key, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	path, socket := filepath.Join(dir, "id_ed25519.pub"), filepath.Join(dir, "agent.sock")
	if err := os.WriteFile(path, []byte(testagent.PublicLine(key)), 0o644); err != nil {
		t.Fatal(err)
	}

	k, err := keyfile.Open(path, nil)
	if err != nil {
		t.Fatal(err)
	}

	other, err := pci.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}

	fails := func(when, says string) {
		t.Helper()
		for _, err := range []error{keyfile.Check(k), func() error { _, err := k.Sign([]byte("x")); return err }()} {
			if err == nil || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: got %v, want an error that says %q", when, err, says)
			}
		}
	}

	t.Setenv("SSH_AUTH_SOCK", "")
	fails("without SSH_AUTH_SOCK", "does not point to an SSH agent")
	t.Setenv("SSH_AUTH_SOCK", socket)
	fails("without an agent", "no SSH agent is responding")
	a, err := testagent.Start(socket, other)
	if err != nil {
		t.Fatal(err)
	}

	fails("without the key", "ssh-add FILE")
	a.Close()
	if a, err = testagent.Start(socket, other, key); err != nil {
		t.Fatal(err)
	}
	defer a.Close()

	if err := keyfile.Check(k); err != nil {
		t.Errorf("the agent has the key, but Check says: %v", err)
	}
	checkCanSign(t, k)
}

// agentSigner stands for a key whose private half is in an SSH agent.
type agentSigner struct{ pci.Signer }

func TestSave_WritesOnlyPublicKeyOfAgent(t *testing.T) {
	key, path := pci.NewKeyFromSeed([32]byte{1}), filepath.Join(t.TempDir(), "key.pub")
	check.NoError(t, keyfile.Save(agentSigner{key}, path))
	if got, err := keyfile.PublicKey(path); err != nil || got != key.Public() {
		t.Errorf("the file has %x (%v), want %x", got, err, key.Public())
	}
}

func TestKeyFile_ReportsMissingAndDamagedFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key.pub")
	_, err := keyfile.OpenProtected(path, nil)
	check.ErrorIs(t, err, os.ErrNotExist)

	check.NoError(t, os.WriteFile(path, []byte("damaged"), 0o600))
	if _, err := keyfile.PublicKey(path); err == nil || !strings.Contains(err.Error(), "read public key file "+path) {
		t.Errorf("got %v, want an error that names the file", err)
	}
}
