// Package servicedir has what commands need to know about the data directories of nodes inside a user's directory. It
// is apart from package userdir, which links nothing of the server, and from package service, which links all of it.
package servicedir

import (
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/node/datadir"
)

// FindWritable is [userdir.Find] for commands that write to the directory. It returns an error if root uses another
// user's directory, because sudo may keep HOME.
func FindWritable() (userdir.Dir, error) {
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
