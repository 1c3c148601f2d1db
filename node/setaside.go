package node

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
)

// expireDelay is the time after which the pruner looks at a store that was set aside. Many are empty.
const expireDelay = time.Second

// setAside takes a closed store with a region's ledger out of use. Package retention decides when it is deleted.
func (n *Node) setAside(region, dir string) error {
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return n.cfg.Env.RemoveStore(dir) // nothing is on the disk, but a simulated store may be in memory
	}

	defer n.pruneTask.RunWithin(expireDelay)
	return n.pruner.Aside.Add(region, dir, n.cfg.Env.Wall())
}

// discardMemberState makes room for a read replica's next state.
func (n *Node) discardMemberState() error {
	return n.setAside(n.dataDir.Identity.Region, n.dataDir.Path(datadir.DirFollow))
}

// discardMirror makes room for the next mirror of a region.
func (n *Node) discardMirror(region string) error { return n.setAside(region, n.mirrorFolder(region)) }

// retireStore sets aside a store that gets no replacement. It deletes the snapshots, which are copies of its state.
func (n *Node) retireStore(region, dir string) error {
	if err := n.setAside(region, dir); err != nil {
		return err
	}
	return errors.Join(n.stateSync(region, dir, true).Abandon(), n.cfg.Env.RemoveStore(snapshot.PathOf(dir)))
}

// retireMirror sets aside the mirror of a ledger that has ended. After a failure, the next start tries again.
func (n *Node) retireMirror(region, folder string) {
	if err := n.retireStore(region, n.dataDir.Path(folder)); err != nil {
		n.log.Warn("failed to set aside the mirror of an ended ledger", "region", region, "error", err)
	}
}

// retireEndedMirrors sets aside the mirrors whose ledgers ended while the node was down or starting.
func (n *Node) retireEndedMirrors() {
	files, err := os.ReadDir(n.dataDir.Path(datadir.DirMirrors))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Warn("failed to scan for mirrors of ended ledgers", "error", err)
	}

	doc := n.Document()
	for _, file := range files {
		region, isMirror := datadir.MirroredRegion(file.Name())
		if !isMirror {
			continue
		}

		folder := filepath.Join(datadir.DirMirrors, file.Name())
		if _, isListed := doc.Region(region); !isListed || folder != datadir.MirrorDir(doc, region) {
			n.retireMirror(region, folder)
		}
	}
}

// readStore implements [retention.Pruner.ReadStore].
func (n *Node) readStore(region, dir string, read func(*fsm.View) error) error {
	st, err := n.cfg.Env.OpenStore(dir, pebblestore.Options{Series: fsm.Series(), ReadOnly: true, Logger: n.log})
	if err != nil {
		return err
	}
	return follow.ReadStore(st, n.replicaConfig(region), read)
}

// readAside implements mirrorquery.Service.ReadAside.
func (n *Node) readAside(ctx context.Context, region string, read func(*fsm.View) error) error {
	return n.pruner.Aside.VisitLatest(ctx, region, func(dir string) error { return n.readStore(region, dir, read) })
}

// attestedIn implements [retention.Pruner.Attested].
func (n *Node) attestedIn(region string, v *fsm.View) (int64, error) {
	if region == n.dataDir.Identity.Region {
		return 0, nil // a replica of the node's own region records each certificate itself
	}
	return n.keepMirror(region, v)
}

// Purge deletes the stores of a region that the node has set aside. Only an operator may order that.
func (n *Node) Purge(ctx context.Context, region string) (wire.SetAside, error) {
	return n.pruner.Aside.Purge(ctx, region)
}
