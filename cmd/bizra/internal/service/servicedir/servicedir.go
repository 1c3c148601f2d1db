// Package servicedir describes the node data directories inside the bizra home directory. It is separate from package
// homedir, which links no server code, and package service, which links all of it.
package servicedir

import (
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
)

// FindWritable is [homedir.Find] for commands that write to the directory. It returns an error if root uses another
// user's directory, because sudo may keep HOME.
func FindWritable() (homedir.Dir, error) {
	d, err := homedir.Find()
	if err == nil {
		err = datadir.CheckOwner(string(d))
	}
	return d, err
}

// HasRegion reports whether this machine has a region of its own.
func HasRegion(d homedir.Dir) bool {
	return d.Has(homedir.Region, datadir.FileNode) || d.Has(homedir.Region, datadir.DirRaft)
}

// ReopenCommand returns the command that reopens this machine's region after a recovery. The approver is its operator.
func ReopenCommand(d homedir.Dir) string {
	return "bizra region reopen --operator-key " + format.Shell(d.Path(settings.FileApprover))
}

// DefaultDataDir returns the default data directory of `bizra node`.
func DefaultDataDir(d homedir.Dir) string { return datadir.Default(d.Path(homedir.Nodes)) }
