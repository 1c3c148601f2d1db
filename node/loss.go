package node

import (
	"context"
	"errors"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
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
		Connecting: n.peers.Connecting,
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
func (n *Node) observeCertificate(note []byte) {
	if detector := n.voter.loss.Load(); detector != nil {
		detector.Observe(note)
	}
}

// maySign returns an error unless this node can rule out, as far as its peers know, that its region has lost entries.
func (n *Node) maySign() error {
	if detector := n.voter.loss.Load(); detector != nil {
		return detector.Check()
	}
	return nil
}

// mayExtend implements [region.Config.MayExtend].
func (n *Node) mayExtend(ctx context.Context) error {
	if err := n.checkNotReplaced(); err != nil {
		return err
	}
	if detector := n.voter.loss.Load(); detector != nil {
		return detector.Await(ctx)
	}
	return nil
}

// entriesLost returns an error if this voter knows that its region has lost entries.
func (n *Node) entriesLost() error {
	if detector := n.voter.loss.Load(); detector != nil {
		return detector.Lost()
	}
	return nil
}

// attestationKeys returns the keys for checkpoints and votes, while the region may sign them.
func (n *Node) attestationKeys() (voters.RegionKeys, error) {
	if err := n.maySign(); err != nil {
		return voters.RegionKeys{}, errors.Join(attest.ErrUnsigned, err)
	}
	return n.regionKeys()
}

// storedCertificates implements [attester.ServeConfig.Stored].
func (n *Node) storedCertificates(region string) (notes [][]byte, err error) {
	if detector := n.voter.loss.Load(); detector != nil && region == n.dataDir.Identity.Region {
		if missing := detector.Missing(); missing != nil {
			return [][]byte{missing}, nil
		}
	}

	err = n.readLedger(region, func(v *fsm.View) error {
		_, note, err := v.LatestCertificate()
		notes = [][]byte{note}
		return err
	})
	return notes, err
}
