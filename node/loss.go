package node

import (
	"context"

	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/node/datadir"
)

// This file connects a voter to its [attester.LossDetector]. A read replica has none, and neither has a voter that is
// [Config.Alone].

// startLossDetector must be called before Raft starts.
func (n *Node) startLossDetector() error {
	if n.cfg.Alone {
		return nil
	}

	detector, err := attester.NewLossDetector(attester.LossConfig{
		Region:     n.dataDir.Identity.Region,
		Document:   n.Document,
		State:      n.state,
		CatchUp:    n.awaitRegion,
		Path:       n.dataDir.Path(datadir.FileLost),
		Host:       n.host,
		Access:     n.access,
		Connecting: n.peers.manager.Connecting,
		Disabled:   func() bool { return n.cfg.Hooks.Byzantine != nil && n.cfg.Hooks.Byzantine() },
		Logger:     n.log,
	})
	if err != nil {
		return err
	}

	n.voter.loss.Store(detector)
	return nil
}

// observeCertificate is called with each certificate of the own region that arrives.
func (v *voter) observeCertificate(note []byte) {
	if detector := v.loss.Load(); detector != nil {
		detector.Observe(note)
	}
}

// maySign returns an error unless this node can rule out, as far as its peers know, that its region has lost entries.
func (v *voter) maySign() error {
	if detector := v.loss.Load(); detector != nil {
		return detector.Check()
	}
	return nil
}

// mayExtend implements [region.Config.MayExtend].
func (n *Node) mayExtend(ctx context.Context) error {
	if err := n.amendments.checkNotReplaced(); err != nil {
		return err
	}
	if detector := n.voter.loss.Load(); detector != nil {
		return detector.Await(ctx)
	}
	return nil
}

// entriesLost returns an error if this voter knows that its region has lost entries.
func (v *voter) entriesLost() error {
	if detector := v.loss.Load(); detector != nil {
		return detector.Lost()
	}
	return nil
}
