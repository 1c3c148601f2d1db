package node

import (
	"context"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/member"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/node/home"
)

func (n *Node) startMember() error {
	ctx, cancel := context.WithCancel(n.ctx)
	dir, own := n.home.Path(home.FolderFollow), n.home.Identity.Region
	err := n.member.Open(ctx, member.Config{
		Open:   func() (member.State, error) { return n.state.openMember(dir) },
		Remove: func() error { return n.cfg.Env.RemoveStore(dir) },
		Follow: follow.Config{Host: n.host, Region: own, Peers: n.peers.Region, Voters: n.roster.OtherVoters, OnAdvance: n.onAdvance, OnExecuted: func(*fsm.Seal) {},
			OpenEntries: n.cfg.Memo.OpenEntries, Metrics: n.registry, Logger: n.log},
		NewestCertificate: func() attest.NewCertificate { return n.certificates.Newest(own) }, RegionPrefix: n.reads.RegionPrefix})
	if err != nil {
		cancel()
		return err
	}
	done := make(chan struct{})
	n.workers.Go(func() {
		defer close(done)
		if err := n.member.Run(ctx); err != nil && ctx.Err() == nil {
			n.fail(err)
		}
	})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stopMember = func() error {
		cancel()
		<-done
		return n.member.Close()
	}
	return nil
}

func (n *Node) stopFollowing() error {
	n.mu.Lock()
	stop := n.stopMember
	n.stopMember = nil
	n.mu.Unlock()
	if stop == nil {
		return nil
	}
	return stop()
}

// compareWithRegion compares the ledger of a member that follows another member with the region's.
func (n *Node) compareWithRegion(ctx context.Context) error {
	if s, open := n.member.Status(); !open || s.Votes || s.Size == 0 || !n.connected(n.nearestVoter()) {
		return nil
	}
	return n.Read(func(v *fsm.View) error { return n.reads.Confirm(ctx, v) })
}
