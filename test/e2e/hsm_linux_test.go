//go:build hsm

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// TestHSM_SignsWithTokenKeys keeps the keys of a region and its operator in SoftHSM, which behaves like a hardware
// token. The keys are created there and never leave it. An ssh-agent uses them to sign checkpoints, documents and
// changes of the voters. `make hsm` runs the test.
func TestHSM_SignsWithTokenKeys(t *testing.T) {
	token := newToken(t, "a-log", "a-cosign", "ada")
	token.startAgent()
	r := Bootstrap(t, Options{})
	var record workload.Record
	agent := r.Agent("agent", &record, r.Voters...)
	certified := func(what string) {
		t.Helper()
		began := time.Now()
		at := *mustAck(t, agent, workload.OpenStep(r.Name, what)).Receipt.Index
		check.Eventually(t, Patience, "a certificate for "+what, func() bool {
			return attestation(t, r).Attested > at
		})
		t.Logf("%s: attested after %v", what, time.Since(began).Round(time.Millisecond))
	}
	certified("keys-in-files")

	// Keys in the token replace the key files.
	keys := filepath.Join(r.Dir, "keys")
	ada := token.public("ada")
	node := r.Voters[0].Ready.HTTP
	if err := os.Mkdir(keys, 0o700); err != nil {
		t.Fatal(err)
	}
	regionKeys := map[string]string{
		token.public("a-log"):    "region-log-2.key",
		token.public("a-cosign"): "region-cosign-2.key",
	}
	for public, name := range regionKeys {
		copyFile(t, public, filepath.Join(keys, name))
		for _, v := range r.Voters {
			copyFile(t, public, filepath.Join(v.DataDir, name))
		}
	}
	r.MustBizra("federation", "propose", "--yes", "--new-keys", keys, "--add-operator", strings.TrimSpace(r.MustBizra("keygen", "--public", ada)),
		"--keep-grants", "--remove-operator", strings.TrimSpace(r.MustBizra("keygen", "--public", r.Operator)), "--operator-key", r.Operator, "--node", node)
	certified("keys-in-a-token")
	to := r.Others(r.Leader())[0].Name
	t.Log(r.MustBizra("region", "transfer-leader", to, "--operator-key", ada, "--node", node))
	certified("transferred")

	// The keys cannot be sent to a new voter, so it waits until somebody copies the public key files.
	fresh, _, _ := r.AcceptVoter(r.Leader(), ada, "a-4", "--timeout", "5s")
	fresh.AwaitReady()
	dataDir := fresh.DataDir
	_, says, code := r.Bizra("access", "accept", "a-4", "--yes", "--operator-key", ada, "--node", r.Leader().Ready.HTTP, "--timeout", "10s")
	if code == 0 || !strings.Contains(says, "copy the public key files") {
		t.Fatalf("a voter without the region's keys is added: exit %d\n%s", code, says)
	}
	for public, name := range regionKeys {
		copyFile(t, public, filepath.Join(dataDir, name))
	}
	check.Eventually(t, Patience, "a-4 votes", func() bool {
		s, err := r.Voters[0].Status(t.Context())
		return err == nil && slices.ContainsFunc(s.Voters, func(v wire.VoterStatus) bool { return v.Name == "a-4" && v.Suffrage == wire.RoleVoter })
	})
	t.Log(r.MustBizra("region", "transfer-leader", "a-4", "--operator-key", ada, "--node", node))
	certified("added")

	token.stopAgent()
	mustAck(t, agent, workload.OpenStep(r.Name, "without"))
	check.Eventually(t, Patience, "the leader says that it cannot sign", func() bool {
		return strings.Contains(attestation(t, r).Unsigned, "ssh-add")
	})
	token.startAgent()
	certified("again")
}

// attestation returns the attestation status of the region's leader.
func attestation(t *testing.T, r *Region) wire.AttestationStatus {
	t.Helper()
	s, err := r.Leader().Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Attestation
}

// token is a SoftHSM token and the ssh-agent that uses it.
type token struct {
	t      *testing.T
	dir    string
	module string // SoftHSM's library
	agent  *exec.Cmd
}

const tokenPIN = "1234"

// newToken creates a token with an Ed25519 key for each name.
func newToken(t *testing.T, names ...string) *token {
	t.Helper()
	modules, err := filepath.Glob("/usr/lib/*/softhsm/libsofthsm2.so")
	if err != nil || len(modules) == 0 {
		t.Fatalf("there is no SoftHSM (%v): run `apt-get install softhsm2 opensc`", err)
	}

	k := &token{t: t, dir: t.TempDir(), module: modules[0]}
	settings := filepath.Join(k.dir, "softhsm2.conf")
	tokens := filepath.Join(k.dir, "tokens")
	askPIN := filepath.Join(k.dir, "ask-pin")
	if err := errors.Join(os.Mkdir(tokens, 0o700), os.WriteFile(settings, []byte("directories.tokendir = "+tokens+"\n"), 0o600),
		os.WriteFile(askPIN, []byte("#!/bin/sh\necho "+tokenPIN+"\n"), 0o700)); err != nil {
		t.Fatal(err)
	}

	for name, value := range map[string]string{
		"SOFTHSM2_CONF":       settings,
		"SSH_AUTH_SOCK":       filepath.Join(k.dir, "agent.sock"),
		"SSH_ASKPASS":         askPIN,
		"SSH_ASKPASS_REQUIRE": "force",
	} {
		t.Setenv(name, value)
	}

	k.run("softhsm2-util", "--init-token", "--free", "--label", "bizra", "--pin", tokenPIN, "--so-pin", tokenPIN)
	for i, name := range names {
		k.run("pkcs11-tool", "--module", k.module, "--token-label", "bizra", "--login", "--pin", tokenPIN,
			"--keypairgen", "--key-type", "EC:edwards25519", "--label", name, "--id", fmt.Sprintf("%02d", i+1))
	}
	return k
}

func (k *token) run(program string, args ...string) string {
	k.t.Helper()
	out, errOut, code := Run(k.t, "", program, args...)
	if code != 0 {
		k.t.Fatalf("%s %s: exit %d\n%s%s", program, strings.Join(args, " "), code, out, errOut)
	}
	return out
}

// startAgent starts the ssh-agent in BIZRA_SSH_AGENT and adds the token to it.
func (k *token) startAgent() {
	k.t.Helper()
	k.agent = exec.CommandContext(context.WithoutCancel(k.t.Context()), os.Getenv("BIZRA_SSH_AGENT"), "-D", "-P", k.module, "-a", os.Getenv("SSH_AUTH_SOCK"))
	if err := k.agent.Start(); err != nil {
		k.t.Fatalf("start the ssh-agent: %v; run `make check-hsm`", err)
	}
	k.t.Cleanup(k.stopAgent)
	check.Eventually(k.t, Patience, "the ssh-agent listens", func() bool { return exists(os.Getenv("SSH_AUTH_SOCK")) })
	k.run("ssh-add", "-s", k.module)
}

func (k *token) stopAgent() {
	if k.agent != nil {
		_ = k.agent.Process.Signal(os.Interrupt) // it removes its socket
		_ = k.agent.Wait()                       // the signal ends it
		k.agent = nil
	}
}

// public writes a public key file in the format of `ssh-add -L`.
func (k *token) public(name string) string {
	k.t.Helper()
	path := filepath.Join(k.dir, name+".pub")
	for line := range strings.Lines(k.run("ssh-add", "-L")) {
		if strings.HasSuffix(line, " "+name+"\n") {
			if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
				k.t.Fatal(err)
			}
			return path
		}
	}

	k.t.Fatalf("the ssh-agent does not have the key %s", name)
	return ""
}
