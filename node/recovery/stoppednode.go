package recovery

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"sync"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

// stoppedNode serves the data directory of a stopped node to an audit, which trusts it no more than a running one.
type stoppedNode struct {
	view        *fsm.View
	snapshots   *snapshot.Dir
	attachments func() (*attachmentstore.Store, error) // opens the store once
}

// withStoppedNode calls use with the ledger in a data directory, which it does not change.
func withStoppedNode(dir string, use func(*stoppedNode) error) (err error) {
	dataDir, stateDir, err := findState(dir)
	if err != nil {
		return err
	}

	st, err := openStopped(dir, stateDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()

	machine, err := fsm.Open(st, fsm.Config{Region: dataDir.Identity.Region, Own: dataDir.Document})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, machine.Close()) }()

	snapshots := snapshot.NewDir(snapshot.PathOf(stateDir))
	return fsm.WithView(machine, func(view *fsm.View) error {
		return use(newStoppedNode(dir, view, snapshots))
	})
}

func newStoppedNode(dir string, view *fsm.View, snapshots *snapshot.Dir) *stoppedNode {
	open := func() (*attachmentstore.Store, error) {
		erasures, err := view.Memories().Erasures(0)
		if err != nil {
			return nil, err
		}
		return attachmentstore.ReadStopped(region.AttachmentDir(dir), erasures)
	}
	return &stoppedNode{view: view, snapshots: snapshots, attachments: sync.OnceValues(open)}
}

// findState returns a data directory, and the directory with the state of its own region.
func findState(dir string) (dataDir *datadir.DataDir, stateDir string, err error) {
	dataDir, err = datadir.Open(dir)
	if err != nil {
		return nil, "", err
	}

	switch half, err := region.SwapUnfinished(dir); {
	case err != nil:
		return nil, "", err
	case half:
		return nil, "", fmt.Errorf("%s contains a partially installed snapshot: "+
			"start its node once to complete it, then check again", dir)
	}

	stateDir = dataDir.Path(datadir.DirState)
	if !dataDir.Votes() {
		stateDir = dataDir.Path(datadir.DirFollow)
	}
	return dataDir, stateDir, nil
}

// openStopped opens a store of a data directory for reading.
func openStopped(dir, stateDir string) (store.Store, error) {
	if _, err := os.Stat(stateDir); err != nil {
		return nil, fmt.Errorf("%s does not exist, so there is no state yet: %w", stateDir, err)
	}

	st, err := pebblestore.Open(stateDir, pebblestore.Options{Series: fsm.Series(), ReadOnly: true})
	if errors.Is(err, pebblestore.ErrLocked) {
		return nil, fmt.Errorf("a node is running in %s; stop it first: %w", dir, err)
	}
	if err != nil {
		return nil, err
	}
	return st, nil
}

// importBase begins an empty store with the node's older snapshot, if the node has pruned. Like the base of a backup,
// it is verified by the audit that follows.
func (n *stoppedNode) importBase(ctx context.Context, st store.Store) error {
	ledger := n.view.Ledger()
	if first, err := ledger.First(); err != nil || first == 0 {
		return err
	}

	list, err := n.snapshots.Compatible(ledger)
	if err != nil {
		return err
	}
	if len(list) == 0 {
		return errors.New("the node has pruned its ledger and has no snapshot to replay from: audit a " +
			"backup instead")
	}

	older := list[0]
	document, err := n.view.DocumentAt(older.Size)
	if err != nil {
		return err
	}

	cfg := fsm.Config{Region: n.view.Region(), Own: document}
	return n.snapshots.Import(ctx, older.Size, st, cfg, ledger, func(string, int64, int64) {})
}

func (n *stoppedNode) Federation(context.Context) (*wire.Federation, error) {
	document, err := n.view.Document()
	if err != nil {
		return nil, err
	}
	return &wire.Federation{Federation: document.Name, Region: n.view.Region()}, nil
}

func (n *stoppedNode) DocumentText(_ context.Context, digest string) ([]byte, error) {
	var sum [sha256.Size]byte
	if !pci.DecodeHex(sum[:], digest) {
		return nil, wire.ErrNotFound
	}
	return n.view.Documents().Text(sum)
}

func (n *stoppedNode) Checkpoint(context.Context) ([]byte, error) {
	unsigned, note, err := n.view.LatestCertificate()
	if err == nil && unsigned == nil {
		err = wire.ErrNotFound
	}
	return note, err
}

// Certificates lists none, because the latest one covers all entries. [Fsck] compares the earlier checkpoints.
func (*stoppedNode) Certificates(context.Context, int64, int) (*wire.Certificates, error) {
	return &wire.Certificates{}, nil
}

func (n *stoppedNode) Tile(_ context.Context, tile tlog.Tile, _ string) ([]byte, error) {
	return n.view.Ledger().Tile(tile)
}

func (n *stoppedNode) EntryAttachments(_ context.Context, from int64, _ string) (*wire.EntryAttachments, error) {
	store, err := n.attachments()
	if err != nil {
		return nil, err
	}
	return backup.AttachmentPage(store, from)
}

// findAbsentInputs compares the node's attachments with all entries that it has not pruned.
func (n *stoppedNode) findAbsentInputs(ctx context.Context) (*audit.Inputs, error) {
	first, err1 := n.view.Ledger().First()
	size, err2 := n.view.Ledger().Size()
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}

	var inputs audit.Inputs
	stored := audit.NewAttachments(n, "")
	var err error
	note := func(text []byte) error {
		e, err := entry.ParseBrief(text)
		if err := errors.Join(err, context.Cause(ctx)); err != nil {
			return err
		}

		attached, err := stored.Of(ctx, e)
		inputs.Add(e, attached)
		return err
	}
	readErr := n.view.Ledger().VisitEntries(first, size, func(text []byte) bool {
		if audit.MayAffectInputs(text) {
			err = note(text)
		}
		return err == nil
	})
	if err := errors.Join(err, readErr); err != nil {
		return nil, err
	}
	return &inputs, nil
}
