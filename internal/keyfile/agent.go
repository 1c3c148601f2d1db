package keyfile

import (
	"cmp"
	"crypto/ed25519"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/bizra/bizra/pci"
)

const (
	envAgentSocket = "SSH_AUTH_SOCK"
	// An SSH agent may wait for a person who confirms the signature or touches a token.
	attendedMax   = 2 * time.Minute
	unattendedMax = 5 * time.Second
)

// agentKey is a key that an SSH agent holds.
type agentKey struct {
	path   string // of the public key
	key    ssh.PublicKey
	public [32]byte
	limit  time.Duration // of a call
}

func newAgentKey(path string, key ssh.PublicKey, attended bool) (pci.Signer, error) {
	public, err := plainKey(path, key)
	if err != nil {
		return nil, err
	}
	k := &agentKey{path, key, public, unattendedMax}
	if attended {
		k.limit = attendedMax
	}
	return k, nil
}

// Public implements [pci.Signer].
func (k *agentKey) Public() [32]byte { return k.public }

// Sign implements [pci.Signer].
func (k *agentKey) Sign(message []byte) (signature [64]byte, err error) {
	err = k.ask(func(a agent.Agent) error {
		signed, err := a.Sign(k.key, message)
		if err != nil {
			return cmp.Or(k.listed(a), err)
		}
		if !ed25519.Verify(k.public[:], message, signed.Blob) {
			return fmt.Errorf("it signed with a different key than %s: if the key is on a hardware token, make "+
				"sure that no other key on the token has the same ID", k.path)
		}
		signature = [64]byte(signed.Blob)
		return nil
	})
	return signature, err
}

// ask connects to the SSH agent for one call. It does not wrap network errors, which callers would take for those of a
// node.
func (k *agentKey) ask(call func(agent.Agent) error) error {
	socket := os.Getenv(envAgentSocket)
	if socket == "" {
		return fmt.Errorf("%s is a public key, and %s does not point to an SSH agent that can sign: start an "+
			"agent and add the key with `ssh-add`", k.path, envAgentSocket)
	}

	c, err := net.DialTimeout("unix", socket, k.limit) //nolint:gosec // the user's environment names the socket
	if err != nil {
		return fmt.Errorf("%s is a public key, and no SSH agent is responding at %s: "+
			"start the SSH agent and add the key with `ssh-add` (%v)", k.path, socket, err)
	}
	defer c.Close()

	deadline := time.Now().Add(k.limit)
	if err := c.SetDeadline(deadline); err != nil {
		return err
	}

	err = call(agent.NewClient(c))
	if err != nil && time.Now().After(deadline) {
		return fmt.Errorf("the SSH agent at %s did not sign within %v: check whether it is waiting for "+
			"confirmation or a hardware token, or restart it", socket, k.limit)
	}
	if err != nil {
		return fmt.Errorf("sign with the SSH agent at %s: %v", socket, err) //nolint:errorlint // see above
	}
	return nil
}

// listed returns an error if the agent does not have the key.
func (k *agentKey) listed(a agent.Agent) error {
	keys, err := a.List()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(keys, func(has *agent.Key) bool { return string(has.Blob) == string(k.key.Marshal()) }) {
		return fmt.Errorf("it does not hold the key for %s: add it with `ssh-add FILE`, or with `ssh-add -s "+
			"MODULE` if it is on a hardware token", k.path)
	}
	return nil
}

// Check returns an error if the key is in an SSH agent and the agent does not have it now.
func Check(key pci.Signer) error {
	if k, ok := key.(*agentKey); ok {
		return k.ask(k.listed)
	}
	return nil
}
