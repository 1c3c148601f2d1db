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
		CatchUp:    n.catchUpWithRegion,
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

	n.voter.lossDetector.Store(detector)
	return nil
}

// observeCertificate is called with each certificate of the own region that arrives.
func (v *voter) observeCertificate(note []byte) {
	if detector := v.lossDetector.Load(); detector != nil {
		detector.Observe(note)
	}
}

// checkMaySign returns an error unless this node can rule out, as far as its peers know, that its region has lost
// entries.
func (v *voter) checkMaySign() error {
	if detector := v.lossDetector.Load(); detector != nil {
		return detector.Check()
	}
	return nil
}

// awaitMayExtend implements [region.Config.MayExtend].
func (n *Node) awaitMayExtend(ctx context.Context) error {
	if err := n.amendments.checkNotReplaced(); err != nil {
		return err
	}
	if detector := n.voter.lossDetector.Load(); detector != nil {
		return detector.Await(ctx)
	}
	return nil
}

// entriesLostError returns an error if this voter knows that its region has lost entries.
func (v *voter) entriesLostError() error {
	if detector := v.lossDetector.Load(); detector != nil {
		return detector.Lost()
	}
	return nil
}
