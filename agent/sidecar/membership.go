package sidecar

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/connect"
)

// Files in the directory of a [membership].
const (
	fileAgentKey = "agent.key"
	fileProfile  = "profile.json"
	lockJoin     = "join.lock"  // held while a process redeems the invitation
	lockUsers    = "users.lock" // shared by all processes; held alone while the last one releases the lease
)

const (
	lockPoll     = 20 * time.Millisecond
	agentVersion = "agent" // what the voters see in place of a program's version
)

var errNotJoined = errors.New("this process has no invitation, and the one that has it has not joined yet")

// membership is a container's agent in a region. All processes that open the same directory are one agent with one
// lease, also after a restart. The directory never has the invitation.
type membership struct {
	*connect.Profile

	conn  *connect.Conn
	users *os.File // lockUsers
}

// openMembership connects with the profile in a directory. Only the first process joins, and waits for the region.
//
// The invitation may be nil if another process has joined. This process can then renew the lease, but not join again.
func openMembership(ctx context.Context, dir string, inv *connect.Invitation) (*membership, error) {
	if err := durable.MkdirAll(dir, homefile.DirMode); err != nil {
		return nil, fmt.Errorf("make the folder for the agent's key: %w", err)
	}

	// The key is on disk before the ledger can name it. Otherwise a crash would spend the invitation.
	key, err := settings.LoadOrMakeKey(filepath.Join(dir, fileAgentKey))
	if err != nil {
		return nil, err
	}
	profile, err := loadOrJoin(ctx, dir, inv, key)
	if err != nil {
		return nil, err
	}

	// This lock keeps other processes from releasing the lease, until it is closed or this process is killed.
	users, err := durable.LockAs(ctx, filepath.Join(dir, lockUsers), durable.Shared, lockPoll)
	if err != nil {
		return nil, err
	}

	opts := connect.Options{Version: agentVersion, Explain: explainRefusal}
	conn, err := profile.Connect(opts) //nolint:contextcheck // it outlives ctx
	if err != nil {
		return nil, errors.Join(err, users.Close())
	}
	return &membership{Profile: profile, conn: conn, users: users}, nil
}

func explainRefusal(refusal *connect.RefusedError) string {
	return "this agent has no access: " + refusal.Error()
}

// loadOrJoin returns the profile in a directory. If there is none, it redeems the invitation.
func loadOrJoin(
	ctx context.Context, dir string, inv *connect.Invitation, key *pci.PrivateKey,
) (*connect.Profile, error) {
	lock, err := durable.Lock(ctx, filepath.Join(dir, lockJoin), lockPoll)
	if err != nil {
		return nil, fmt.Errorf("wait for the process that joins the region: %w", err)
	}
	defer lock.Close()

	path := filepath.Join(dir, fileProfile)
	profile, err := connect.LoadProfile(path)
	_, torn := errors.AsType[*json.SyntaxError](err)
	switch {
	case err == nil:
		profile.Key = key
		profile.Invitation = inv
		return profile, nil
	case !errors.Is(err, fs.ErrNotExist) && !torn:
		return nil, err
	case inv == nil:
		return nil, errNotJoined
	}

	if profile, err = connect.Join(ctx, inv, connect.JoinOptions{Key: key, Version: agentVersion}); err != nil {
		return nil, err
	}
	if err := profile.Save(path); err != nil {
		return nil, err
	}
	return profile, nil
}

// url names the region in requests through m.conn. No other transport can reach it.
func (m *membership) url() string { return "http://" + m.Region + "." + m.Document.Name + ".invalid" }

// Close ends the connection. It releases the lease, unless another process uses the same directory.
func (m *membership) Close() error {
	defer m.users.Close()

	if isLast := durable.TryUpgrade(m.users); isLast {
		return m.conn.Leave()
	}
	return m.conn.Close()
}
