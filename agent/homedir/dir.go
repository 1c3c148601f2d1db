package homedir

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/autostart"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/protocol/federation"
)

// Dir is the directory with all of a user's bizra files. Package govern has its own files in it.
type Dir string

// Names in a [Dir].
const (
	Programs     = "bin"
	Region       = "region"            // data directory of the only voter of this machine's region
	ClosedRegion = Region + "-until-"  // and a time: an earlier ledger of this machine
	Nodes        = "nodes"             // data directories of nodes that were started without --data-dir
	NodeSocket   = userhome.FileSocket // HTTP API of the region that gets the records
	APISocket    = "api.sock"          // what only the service knows; see package localapi
	IndexLock    = "index.lock"        // see package calllog
	ServiceLock  = settings.FileServiceLock
	ServiceLog   = "service.log"
	Stopped      = "stopped" // created by `bizra down`, removed by the service when it starts
)

// The permissions of a user's directories and files.
const (
	DirMode  = 0o700
	FileMode = 0o600
)

// DevDir is the default data directory of `bizra dev`, in the user's home directory.
const DevDir = ".bizra-dev"

// LocalRegion is the name of this machine's own region.
const LocalRegion = "local"

// Find returns the directory of this user, which need not exist.
func Find() (Dir, error) {
	dir, err := userhome.Dir()
	return Dir(dir), err
}

// ErrNotSetUp indicates that the user has never run `bizra up`.
var ErrNotSetUp = errors.New("the guard on this machine is not set up: run `bizra up`")

// Path returns the path of a file in the directory.
func (d Dir) Path(names ...string) string {
	return filepath.Join(append([]string{string(d)}, names...)...)
}

// Has reports whether a file exists in the directory. Without names, it reports whether the directory exists.
func (d Dir) Has(names ...string) bool {
	_, err := os.Stat(d.Path(names...))
	return err == nil
}

// URL returns the address of the region's HTTP API: a Unix socket, which other users of the machine cannot reach.
func (d Dir) URL() string { return "unix://" + d.Path(NodeSocket) }

// ServicePID returns the id of the service's process, or 0 if it does not run. The service itself must not call it:
// that would release its file lock.
func (d Dir) ServicePID() int { return autostart.Running(d.Path(ServiceLock)) }

// String implements [fmt.Stringer].
func (d Dir) String() string { return format.Tilde(string(d)) }

// IsDefault reports whether this is the home without BIZRA_HOME.
func (d Dir) IsDefault() bool {
	dir, err := os.UserHomeDir()
	return err == nil && string(d) == filepath.Join(dir, ".bizra")
}

// Service describes the service. A home in BIZRA_HOME has its own service.
func (d Dir) Service() autostart.Service {
	s := autostart.Service{
		Name: "bizra", Description: "bizra: records what AI agents do", Program: d.Path(Programs, "bizra"),
		Args: []string{"service"}, LockFile: d.Path(ServiceLock), LogFile: d.Path(ServiceLog),
	}
	if !d.IsDefault() {
		sum := sha256.Sum256([]byte(d))
		s.Name += "-" + hex.EncodeToString(sum[:4])
		s.Env = []string{userhome.Env + "=" + string(d)}
	}
	return s
}

// Approver returns the public key with which the user approves calls. found is false if there is none.
func (d Dir) Approver() (public federation.Key, found bool, err error) {
	if !d.Has(settings.FileApprover) {
		return public, false, nil
	}
	public, err = keyfile.PublicKey(d.Path(settings.FileApprover))
	return public, err == nil, err
}

// With less room than this, a voter may be unable to start.
const (
	freeBytesMin = 64 << 20
	freeFilesMin = 64
)

// IsDiskFull reports whether the directory's file system has next to no free bytes or inodes. It writes nothing.
func (d Dir) IsDiskFull() bool {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(string(d), &disk); err != nil {
		return false
	}

	// A file system that does not count blocks or inodes reports a total of 0.
	noBytes := disk.Blocks > 0 && float64(disk.Bavail)*float64(disk.Bsize) < freeBytesMin
	noFiles := disk.Files > 0 && disk.Ffree < freeFilesMin
	return noBytes || noFiles
}
