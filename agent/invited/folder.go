package invited

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/connect"
)

// Files in the folder of an agent.
const (
	fileKey       = "agent.key"
	fileAdmission = "admission.json"
	lockJoin      = "join.lock"  // held while a process uses the line
	lockUsers     = "users.lock" // shared by all processes; held alone while the last one releases the lease
)

const lockPoll = 20 * time.Millisecond

// ErrNotJoined means that [Open] got no line, and that no process has joined with its folder.
var ErrNotJoined = errors.New("this process has no invitation, and the one that has it has not joined yet")

// Open is like [Join], but keeps the key in a folder. Use one folder for each line. All processes of a machine that
// open it are one agent with one lease, also after a restart. Only the first one waits for the region.
//
// The line may be nil if another process has joined. This process can then renew the lease, but not join again.
func Open(ctx context.Context, dir string, line *connect.Invitation) (*Agent, error) {
	if err := durable.MkdirAll(dir, homefile.DirMode); err != nil {
		return nil, fmt.Errorf("make the folder for the agent's key: %w", err)
	}

	// The key is on disk before the ledger can name it. Otherwise a crash would spend the invitation.
	key, err := settings.LoadOrMakeKey(filepath.Join(dir, fileKey))
	if err != nil {
		return nil, err
	}
	admitted, err := admitOnce(ctx, dir, line, key)
	if err != nil {
		return nil, err
	}

	users, err := becomeUser(ctx, dir)
	if err != nil {
		return nil, err
	}
	agent, err := dial(admitted, key, line, func(voters []byte) error {
		admitted.Voters = voters
		return homefile.WriteJSON(filepath.Join(dir, fileAdmission), admitted, true)
	})
	if err != nil {
		return nil, errors.Join(err, users.Close())
	}

	agent.users = users
	return agent, nil
}

// admitOnce returns the admission in a folder. If there is none, it uses the line.
func admitOnce(ctx context.Context, dir string, line *connect.Invitation, key *pci.PrivateKey) (admission, error) {
	lock, err := durable.Lock(ctx, filepath.Join(dir, lockJoin), lockPoll)
	if err != nil {
		return admission{}, fmt.Errorf("wait for the process that joins the region: %w", err)
	}
	defer lock.Close()

	var admitted admission
	path := filepath.Join(dir, fileAdmission)
	if found, err := homefile.ReadIfWhole(path, &admitted); found || err != nil {
		return admitted, err
	}
	if line == nil {
		return admission{}, ErrNotJoined
	}

	if admitted, err = redeem(ctx, line, key); err != nil {
		return admission{}, err
	}
	return admitted, homefile.WriteJSON(path, admitted, true)
}

// becomeUser keeps other processes from releasing the lease, until the file is closed or this process is killed.
func becomeUser(ctx context.Context, dir string) (*os.File, error) {
	return durable.LockAs(ctx, filepath.Join(dir, lockUsers), durable.Shared, lockPoll)
}
