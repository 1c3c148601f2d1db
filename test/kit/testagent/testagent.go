// Package testagent runs an in-process SSH agent for tests.
package testagent

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"net"
	"sync"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/bizra/bizra/pci"
)

// Ed25519Key converts the key to the type of package crypto/ed25519.
func Ed25519Key(key *pci.PrivateKey) ed25519.PrivateKey {
	seed := key.Seed()
	return ed25519.NewKeyFromSeed(seed[:])
}

// PublicLine returns the content of an OpenSSH public key file.
func PublicLine(key *pci.PrivateKey) string {
	public, err := ssh.NewPublicKey(Ed25519Key(key).Public())
	if err != nil {
		panic(err) // cannot fail for an Ed25519 key
	}
	return string(ssh.MarshalAuthorizedKey(public))
}

// Agent is a running agent.
type Agent struct {
	stop  context.CancelFunc
	calls sync.WaitGroup
}

// Start runs an agent with these keys at a Unix socket, until Close.
func Start(socket string, keys ...*pci.PrivateKey) (*Agent, error) {
	ring := agent.NewKeyring()
	for _, key := range keys {
		if err := ring.Add(agent.AddedKey{PrivateKey: Ed25519Key(key)}); err != nil {
			return nil, fmt.Errorf("add a key to the agent: %w", err)
		}
	}
	return Serve(socket, func(c net.Conn) { _ = agent.ServeAgent(ring, c) }) // returns when the connection ends
}

// Serve runs an agent that calls answer for each connection.
func Serve(socket string, answer func(net.Conn)) (*Agent, error) {
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return nil, fmt.Errorf("start an agent: %w", err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	a := &Agent{stop: func() { _ = listener.Close(); cancel() }}
	a.calls.Go(func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			a.calls.Go(func() {
				defer c.Close()
				defer context.AfterFunc(ctx, func() { _ = c.Close() })()
				answer(c)
			})
		}
	})

	return a, nil
}

// Close stops the agent and removes its socket.
func (a *Agent) Close() {
	a.stop()
	a.calls.Wait()
}
