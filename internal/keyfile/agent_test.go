package keyfile_test

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testagent"
)

// fixedKeyAgent is an SSH agent that signs with one key, whichever it is asked for.
type fixedKeyAgent struct {
	agent.Agent
	signer ssh.Signer
}

func (a fixedKeyAgent) Sign(_ ssh.PublicKey, data []byte) (*ssh.Signature, error) {
	return a.signer.Sign(nil, data)
}

func TestSSHAgent_SignatureOfAnotherKeyIsRejected(t *testing.T) {
	key, other := pci.NewKeyFromSeed([32]byte{1}), pci.NewKeyFromSeed([32]byte{2})
	path := filepath.Join(t.TempDir(), "id_ed25519.pub")
	check.NoError(t, os.WriteFile(path, []byte(testagent.PublicLine(key)), 0o600))
	opened := check.Must(keyfile.Open(path, nil))

	socket := filepath.Join(t.TempDir(), "agent.sock")
	t.Setenv("SSH_AUTH_SOCK", socket)
	for isSameKey, used := range map[bool]*pci.PrivateKey{true: key, false: other} {
		signer := check.Must(ssh.NewSignerFromKey(testagent.Ed25519Key(used)))
		running := check.Must(testagent.Serve(socket, func(c net.Conn) { _ = agent.ServeAgent(fixedKeyAgent{signer: signer}, c) }))
		signature, err := opened.Sign([]byte("x"))
		running.Close()

		if (err == nil) != isSameKey || (signature != [64]byte{}) != isSameKey {
			t.Errorf("the same key: %t: got the signature %x and %v", isSameKey, signature, err)
		}
	}
}
