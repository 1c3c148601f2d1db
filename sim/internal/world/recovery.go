package world

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// Reinstall replaces a stopped node with a new machine, whose data directory is ready for the recovery of an operator's
// region. It returns the environment for that recovery.
func (n *Node) Reinstall(doc *federation.Document, operator federation.Key) (recovery.Env, error) {
	if err := n.Wipe(); err != nil {
		return nil, err
	}
	if err := setup.NewReadReplica(doc, operator, n.Dir); err != nil {
		return nil, err
	}

	dataDir, err := datadir.Open(n.Dir)
	if err != nil {
		return nil, err
	}

	n.SetKey(dataDir.NodeKey, true)
	return recoveryEnv{&nodeEnv{node: n, mount: &mount{disk: n.disk, prunes: true}}}, nil
}

// recoveryEnv is a node's environment, but its hosts do not become the node's.
type recoveryEnv struct{ *nodeEnv }

func (e recoveryEnv) NewHost(cfg p2p.Config) (host.Host, error) {
	return e.node.world.Net.NewHost(p2p.HostKey(cfg.Key))
}

// StartRecovered starts a node after its recovery. That has left an empty Raft log on the real disk, with the first
// term. The simulated disk takes its place.
func (n *Node) StartRecovered(ctx context.Context) error {
	raftDir := filepath.Join(n.Dir, datadir.DirRaft)
	err := errors.Join(os.RemoveAll(raftDir), os.Mkdir(raftDir, 0o700), n.disk.log.SetUint64([]byte("CurrentTerm"), 1))
	if err != nil {
		return err
	}
	return n.Start(ctx)
}
