package sidecar

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const unreachableURL = "http://127.0.0.1:1"

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantContains checks that text contains want.
func wantContains(t *testing.T, text, want string) {
	t.Helper()
	if !strings.Contains(text, want) {
		t.Errorf("got %.400q, want it to contain %q", text, want)
	}
}

// unreachableInvitation returns an invitation of a region that is down.
func unreachableInvitation(role grant.Role) string {
	address := "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"
	line := connect.Invitation{
		Role: role, Federation: "acme", Region: "eu", Addresses: []string{address},
		Secret: [32]byte{1}, Document: [32]byte{1},
	}
	return line.String()
}

// setContainerEnv sets the variables of a container whose region is down. It returns the home directory, which is
// empty.
func setContainerEnv(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("HOME", filepath.Join(dir, "user"))
	t.Setenv("BIZRA_HOME", "")
	t.Setenv(connect.InvitationEnv, unreachableInvitation(grant.Agent))
	t.Setenv(envOutbox, filepath.Join(dir, "outbox"))
	return filepath.Join(dir, "user")
}

// installHome makes the home of a user whose service is stopped.
func installHome(t *testing.T, user string) *homedir.Home {
	t.Helper()
	home, err := homedir.Open(filepath.Join(user, ".bizra"))
	noError(t, err)
	noError(t, home.Configure(func(c *settings.Config) { c.Name, c.Nodes = "ada", []string{unreachableURL} }))
	noError(t, os.WriteFile(filepath.Join(home.Dir, settings.FileServiceLock), nil, 0o600))
	return home
}

func newReadCall(agent string) *policy.Call {
	input, _ := policy.ParseInput([]byte("{}"))
	return &policy.Call{Agent: agent, Session: "s", ID: agent, Tool: "Read", Input: input}
}

func openWithInvitation(t *testing.T, variable string) *Sidecar {
	t.Helper()
	t.Setenv(connect.InvitationEnv, variable)
	return Open(t.Context(), t.Output(), Options{})
}
