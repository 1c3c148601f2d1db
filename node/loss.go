package node

import (
	"context"

	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/node/datadir"
)

// This file connects a voter to its [attester.LossDetector]. A read replica has none, and neither has a voter that is
// [Config.Alone].

// startLossDetector starts the detector of lost entries. It must be called before Raft starts.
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

// observeCertificate passes a certificate of this region to the loss detector, which checks that the ledger contains
// it.
func (v *voter) observeCertificate(note []byte) {
	if detector := v.lossDetector.Load(); detector != nil {
		detector.Observe(note)
	}
}

// checkMaySign returns an error if the region has lost entries, or if this voter cannot rule that out yet. It returns
// nil on a node without a loss detector.
func (v *voter) checkMaySign() error {
	if detector := v.lossDetector.Load(); detector != nil {
		return detector.Check()
	}
	return nil
}

// awaitMayExtend returns an error if this leader must not append to the ledger, because its region has lost entries or
// has moved to other voters. Shortly after the start, it waits until peers have had time to report a loss. It
// implements [region.Config.MayExtend].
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
