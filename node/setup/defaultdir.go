package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// localDirsMax limits the data directories of nodes that have joined a region on their own machine.
const localDirsMax = 64

// InDefaultDataDir calls use with a data directory below root. The choice does not depend on the node that the
// addresses name, so a node keeps its directory when its region moves.
//
// That is the directory of this machine's server, unless the node joins a region on loopback without an invitation. One
// machine may then run several nodes, of several regions. InDefaultDataDir takes the first directory that is not known
// to belong to another region, and for which use does not return [datadir.ErrInUse].
func InDefaultDataDir(ctx context.Context, root string, cfg JoinConfig, use func(dir string) error) error {
	server := datadir.Default(root)
	if cfg.Invitation != nil || !p2p.OnLoopback(cfg.Addresses) {
		return use(server)
	}

	// A trial with `bizra dev` must not take the server's directory, which `bizra node --init` may need later.
	var dirs []string
	if _, err := datadir.Open(server); !errors.Is(err, datadir.ErrNotDataDir) {
		dirs = append(dirs, server)
	}
	for i := 1; i <= localDirsMax; i++ {
		dirs = append(dirs, filepath.Join(root, fmt.Sprintf("local-%d", i)))
	}

	for _, dir := range dirs {
		if isOfAnotherRegion(ctx, dir, cfg) {
			continue
		}
		if err := use(dir); !errors.Is(err, datadir.ErrInUse) {
			return err
		}
	}

	return fmt.Errorf("all %d data directories in %s are in use or belong to other regions: "+
		"stop a node, move a directory elsewhere, or specify a new one with --data-dir", localDirsMax, root)
}

// isOfAnotherRegion reports whether the node at the addresses is of another region than a data directory. It returns
// false if that is unknown, because a node must be able to start while its region is down.
func isOfAnotherRegion(ctx context.Context, dir string, cfg JoinConfig) bool {
	own, err := datadir.Open(dir)
	if err != nil || own.Document == nil {
		return false
	}

	// The directory's own key may be in use.
	h, err := cfg.NewHost(p2p.Config{Key: pci.NewKeyFromSeed(newSeed())})
	if err != nil {
		return false
	}
	defer h.Close()

	joined, err := p2p.Join(ctx, h, p2p.JoinConfig{
		Addresses: cfg.Addresses,
		Known:     p2p.KnownFrom(own.Document, own.Identity.Region),
		Once:      true,
		Logger:    cfg.Log,
	})

	// Only a voter has a use for the address of another region. The document alone does not settle that, because
	// `bizra dev` shows it to any local node.
	if err == nil && !own.Votes() && !isOwnRegion(own, joined.Document, joined.Region) {
		return true
	}
	return isAnotherFederation(own.Document, joined, err)
}

// isOwnRegion reports whether a peer is in the same region as own. It compares the region's name, and its log key in
// the document that the peer has shown.
func isOwnRegion(own *datadir.DataDir, shown *federation.Document, region string) bool {
	return own.Document != nil && region == own.Identity.Region && own.Document.SameLogKey(shown, region)
}

// RunningDataDir returns a data directory of [InDefaultDataDir] with which a node runs, or "".
func RunningDataDir(root string) string {
	dataDirs, _ := os.ReadDir(root) // there is none until a node has joined
	for _, dataDir := range dataDirs {
		dir := filepath.Join(root, dataDir.Name())
		if used, _ := datadir.InUse(dir); used { // no node runs in a directory that cannot be opened
			return dir
		}
	}
	return ""
}
