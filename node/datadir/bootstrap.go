package datadir

import (
	"os"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Files of a server that waits to bootstrap a region; see package setup.
const (
	FileBootstrapProgress = "bootstrap-progress.json"
	FileFirstLogin        = "first-login" // the line for `bizra login`
)

// BootstrapText is the content of [FileBootstrap], for people who find it.
const BootstrapText = `This data directory can bootstrap its region once.
The node deletes this file before its first vote.
Do not copy, back up or restore this file. If a voter loses its disk, run "bizra invite voter --replace".
`

// Reset gives an unfinished data directory a new node key. It refuses a directory with a region's keys, which may be
// the last copy.
func (d *DataDir) Reset() (err error) {
	if err := checkUnused(d.Dir, nil); err != nil {
		return err
	}
	if d.NodeKey, err = pci.GenerateKey(); err != nil {
		return err
	}
	return d.replaceKey(FileNodeKey, d.NodeKey)
}

// replaceKey writes a key file, all or nothing.
func (d *DataDir) replaceKey(name string, key *pci.PrivateKey) error {
	temporary := d.Path(name + ".new")
	if err := durable.RemoveIfExists(temporary); err != nil {
		return err
	}
	if err := key.Save(temporary); err != nil {
		return err
	}
	if err := os.Rename(temporary, d.Path(name)); err != nil {
		return err
	}
	return durable.SyncDirs(d.Dir)
}

// SaveInitialVoter completes the result of [LockNew] as the data directory of a new region's only voter. If it is
// interrupted, the data directory is not set up yet, and the call can be repeated.
func (d *DataDir) SaveInitialVoter(doc *federation.Document, region string, log, cosign *pci.PrivateKey) error {
	d.Identity = Identity{Version: FormatVersion, Region: region, Role: RoleVoter}
	listed, err := d.Region(doc)
	if err != nil {
		return err
	}
	d.Identity.Name = listed.Voters[0].Name

	if err := d.replaceKey(KeyFile(FileLogKey, listed.KeysSince()), log); err != nil {
		return err
	}
	if err := d.replaceKey(KeyFile(FileCosignKey, listed.KeysSince()), cosign); err != nil {
		return err
	}
	if err := d.SaveDocument(doc); err != nil {
		return err
	}
	if err := durable.Replace(d.Path(FileBootstrap), []byte(BootstrapText)); err != nil {
		return err
	}

	// This file comes last, because it makes the directory a data directory.
	return d.saveIdentity()
}
