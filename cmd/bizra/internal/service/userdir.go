package service

import (
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/node/datadir"
)

// WritableDir is [Find] for commands that write to the folder. It returns an error if root uses another user's
// folder, because sudo may keep HOME.
func WritableDir() (userdir.Dir, error) {
	d, err := userdir.Find()
	if err == nil {
		err = datadir.CheckOwner(string(d))
	}
	return d, err
}

// HasRegion reports whether this machine has a region of its own.
func HasRegion(d userdir.Dir) bool { return d.Has(userdir.Region, datadir.FileNode) }

// DefaultDataDir returns the default data directory of `bizra node`.
func DefaultDataDir(d userdir.Dir) string { return datadir.Default(d.Path(userdir.Nodes)) }
