package govern

import (
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A service keeps one Governor for days, but changed settings must apply to the next call. So each call works on a
// snapshot: a copy of the Governor with the settings and rules that are in force. Calls share a snapshot until one of
// its files changes.

// settleTime is the coarsest resolution of file times. A file that is younger could change again without getting
// another stamp.
const settleTime = 2 * time.Second

// stamp changes whenever a file does. Unlike the time of modification, no program can set changed.
type stamp struct {
	inode   uint64
	size    int64
	changed int64 // in nanoseconds since 1970
	err     error // for example, the file is missing
}

// snapshots has the snapshot that calls may share.
type snapshots struct {
	settle time.Duration // settleTime, except in tests
	newest atomic.Pointer[stampedSnapshot]
}

type stampedSnapshot struct {
	governor *Governor
	stamps   []stamp
}

// snapshot returns a copy of g with the settings and rules that are in force now. The caller must not change it.
func (g *Governor) snapshot() (*Governor, error) {
	settled := time.Now().Add(-g.snapshots.settle).UnixNano()
	stamps := g.stamps() // before the files are read, so that the next call notices a change meanwhile
	if s := g.snapshots.newest.Load(); s != nil && slices.Equal(s.stamps, stamps) {
		return s.governor, nil
	}

	now := *g
	if err := now.readSettings(); err != nil {
		return nil, err
	}

	p, err := now.Policy()
	if err != nil {
		return &now, nil //nolint:nilerr // [Governor.judge] reports it, and uses the built-in rules
	}

	now.live = NewJudge(p)
	if !slices.ContainsFunc(stamps, func(s stamp) bool { return s.changed > settled }) {
		g.snapshots.newest.Store(&stampedSnapshot{&now, stamps})
	}
	return &now, nil
}

// stamps returns the stamps of all files that the settings and the rules depend on.
func (g *Governor) stamps() []stamp {
	paths := signedPaths(g.Dir)
	for _, name := range [...]string{
		FileConfig, fileSecret, filePolicy, fileBuiltIn, FileApprover, FileApprover + ".pub", FileReceiver, FileTeam,
		FileTools, FileModels,
	} {
		paths = append(paths, g.Dir+"/"+name)
	}

	stamps := make([]stamp, len(paths), len(paths)+1)
	for i, path := range paths {
		var s unix.Stat_t
		err := unix.Stat(path, &s)
		stamps[i] = stamp{s.Ino, s.Size, s.Ctim.Nano(), err}
	}

	return append(stamps, stamp{err: unix.Access(g.path(dirRegion), unix.F_OK)}) // only its presence counts
}
