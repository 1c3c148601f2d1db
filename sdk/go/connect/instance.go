package connect

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

// OutboxEnv is the environment variable that names the directory of an [InstanceDir].
const OutboxEnv = "BIZRA_OUTBOX"

// File names used by an [Instance].
const (
	fileAgentKey = "agent.key"
	fileProfile  = "profile.json"
	lockJoin     = "join.lock"  // held while a process redeems the invitation
	lockUsers    = "users.lock" // shared by all processes; exclusive while the last one releases the lease
)

const (
	dirMode          = 0o700
	lockPollInterval = 20 * time.Millisecond
	agentVersion     = "agent" // what the voters see in place of a program's version
)

// ErrNotJoined means that the invitation was withheld from this process and no other process has redeemed it yet.
var ErrNotJoined = errors.New("this process has no invitation, and the invited process has not joined yet")

// withheldPattern matches the result of [Withhold].
var withheldPattern = regexp.MustCompile(`^withheld-([0-9a-f]{16})$`)

// Withhold returns a placeholder to pass to a child process instead of an invitation. It contains the invitation ID,
// which the child uses to find the instance its parent created. The Python and TypeScript SDKs use the same format.
func Withhold(code string) string { return "withheld-" + hashCode(code) }

// hashCode returns the short hash of an invitation code that names the instance's directories.
func hashCode(code string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.TrimSpace(code))))
}

// InstanceDir is the directory where an invited agent stores its key and profile. All processes that share a directory
// and invitation code form one instance of the agent, even across restarts. The code itself is never stored there.
type InstanceDir struct {
	Path string

	invitation *Invitation // nil if the parent process has withheld it
	codeID     string
}

// NewInstanceDir validates a value of [InvitationEnv] and creates the directory. It uses [OutboxEnv] if set, and
// otherwise a private directory under the temporary directory.
func NewInstanceDir(codeOrFile string) (_ *InstanceDir, err error) {
	dir := &InstanceDir{}
	if err := dir.loadInvitation(codeOrFile); err != nil {
		return nil, fmt.Errorf("%s: %w", InvitationEnv, err)
	}

	configured, err := userhome.ResolvePath(os.Getenv(OutboxEnv))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", OutboxEnv, err)
	}
	temporary := filepath.Join(os.TempDir(), fmt.Sprintf("bizra-agent-%d-%s", os.Geteuid(), dir.codeID))
	if dir.Path, err = filepath.Abs(cmp.Or(configured, temporary)); err != nil {
		return nil, err
	}

	// The guard's next start would mistake this directory for a user's bizra home. Ignore the error, because a
	// container may have no such home.
	if home, _ := userhome.ForHook("guard"); dir.Path == home {
		return nil, fmt.Errorf("%s points to a bizra home directory: choose a different directory", OutboxEnv)
	}
	if err := os.MkdirAll(dir.Path, dirMode); err != nil {
		return nil, fmt.Errorf("%w: set %s to a writable directory", err, OutboxEnv)
	}

	// Every user can create files in the temporary directory, and could put a key or weaker rules there.
	if configured == "" && !isPrivateDir(dir.Path) {
		return nil, fmt.Errorf("%s is writable by other users: move it elsewhere, or change %s", dir.Path, OutboxEnv)
	}
	return dir, nil
}

// loadInvitation sets the directory's invitation and code ID from a value of [InvitationEnv]: an agent's code, the path
// of a file with one, or a result of [Withhold].
func (d *InstanceDir) loadInvitation(value string) (err error) {
	if match := withheldPattern.FindStringSubmatch(value); match != nil {
		d.codeID = match[1]
		return nil
	}

	if d.invitation, err = ReadInvitation(value); err != nil {
		return err
	}
	if !IsInvitation(value) { // it names a file, whose code may be replaced
		value = d.invitation.String()
	}
	d.codeID = hashCode(value)
	return d.invitation.CheckRole(grant.Agent)
}

// isPrivateDir reports whether dir is a real directory that the current user owns and nobody else can access.
func isPrivateDir(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil {
		return false
	}
	stat, known := info.Sys().(*syscall.Stat_t)
	return known && int(stat.Uid) == os.Geteuid() && info.IsDir() && info.Mode().Perm() == dirMode
}

// Instance is one process's connection as the agent of an [InstanceDir].
type Instance struct {
	*Profile

	Conn    *Conn
	KeyPath string // path to the profile's key file

	usersLock *os.File // lockUsers
}

// Open connects using the directory's profile. Only the first process joins and waits for the region, in which case
// Open can return any error from [Join]. The caller must close the instance. For failFast, see [Options.FailFast].
//
// A process from which the invitation was withheld can renew the lease but cannot join.
func (d *InstanceDir) Open(ctx context.Context, failFast bool) (*Instance, error) {
	dir := filepath.Join(d.Path, "agent-"+d.codeID)
	if err := durable.MkdirAll(dir, dirMode); err != nil {
		return nil, fmt.Errorf("create agent key directory: %w", err)
	}

	profile, err := loadOrJoin(ctx, dir, d.invitation)
	if err != nil {
		return nil, err
	}

	// This lock keeps other processes from releasing the lease, until it is closed or this process is killed.
	usersLock, err := durable.LockAs(ctx, filepath.Join(dir, lockUsers), durable.Shared, lockPollInterval)
	if err != nil {
		return nil, err
	}

	opts := Options{Version: agentVersion, Explain: explainToAgent, FailFast: failFast}
	conn, err := profile.Connect(opts) //nolint:contextcheck // it outlives ctx
	if err != nil {
		return nil, errors.Join(err, usersLock.Close())
	}
	return &Instance{Profile: profile, Conn: conn, KeyPath: filepath.Join(dir, fileAgentKey), usersLock: usersLock}, nil
}

func explainToAgent(refusal *RefusedError) string {
	return "this agent has no access: " + refusal.Error()
}

// loadOrJoin returns the profile in a directory. If there is none, it redeems the invitation, which may be nil.
func loadOrJoin(ctx context.Context, dir string, inv *Invitation) (*Profile, error) {
	lock, err := durable.Lock(ctx, filepath.Join(dir, lockJoin), lockPollInterval)
	if err != nil {
		return nil, fmt.Errorf("wait for another process to join the region: %w", err)
	}
	defer lock.Close()

	// The key is on disk before the ledger can name it. Otherwise a crash would spend the invitation.
	key, err := loadOrCreateKey(filepath.Join(dir, fileAgentKey))
	if err != nil {
		return nil, err
	}

	// A profile that is not valid JSON counts as missing. Joining again with the same key is safe.
	path := filepath.Join(dir, fileProfile)
	profile, err := LoadProfile(path)
	_, isTorn := errors.AsType[*json.SyntaxError](err)
	switch {
	case err == nil:
		profile.Key = key
		profile.Invitation = inv
		return profile, nil
	case !errors.Is(err, fs.ErrNotExist) && !isTorn:
		return nil, err
	case inv == nil:
		return nil, ErrNotJoined
	}

	if profile, err = Join(ctx, inv, JoinOptions{Key: key, Version: agentVersion}); err != nil {
		return nil, err
	}
	if err := profile.Save(path); err != nil {
		return nil, err
	}
	return profile, nil
}

// loadOrCreateKey returns the key in a file, which it creates if there is none. The caller holds lockJoin.
func loadOrCreateKey(path string) (*pci.PrivateKey, error) {
	key, err := pci.LoadKey(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	if key, err = pci.GenerateKey(); err != nil {
		return nil, err
	}

	// A crash must not leave half a key under the final name.
	temporary := path + ".new"
	if err := durable.RemoveIfExists(temporary); err != nil {
		return nil, err
	}
	if err := key.Save(temporary); err != nil {
		return nil, err
	}
	if err := os.Rename(temporary, path); err != nil {
		return nil, err
	}
	return key, durable.SyncDirs(filepath.Dir(path))
}

// Close closes the connection and releases the lease, unless another process is using the same directory.
func (i *Instance) Close() error {
	defer i.usersLock.Close()

	if isLast := durable.TryUpgrade(i.usersLock); isLast {
		return i.Conn.Leave()
	}
	return i.Conn.Close()
}
