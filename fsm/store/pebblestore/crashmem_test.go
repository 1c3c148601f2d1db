package pebblestore_test

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// crashableMem is a disk in memory that can be cloned as after a crash. MemFS.Link takes the lock for clones twice, so
// a concurrent clone could cause a deadlock.
type crashableMem struct {
	*vfs.MemFS
	link sync.Mutex
}

func newCrashableMem() *crashableMem { return &crashableMem{MemFS: vfs.NewCrashableMem()} }

func (m *crashableMem) Link(oldname, newname string) error {
	m.link.Lock()
	defer m.link.Unlock()
	return m.MemFS.Link(oldname, newname)
}

func (m *crashableMem) CrashClone(cfg vfs.CrashCloneCfg) *vfs.MemFS {
	m.link.Lock()
	defer m.link.Unlock()
	return m.MemFS.CrashClone(cfg)
}
