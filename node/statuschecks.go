package node

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/internal/status"
)

// statusChecks exchanges statuses with the region's other nodes. It uses them to detect stale disks and cloned nodes,
// and to agree on the state version.
type statusChecks struct {
	raftStatus func() region.ReplicaStatus
	failures   *failureHandler

	client       *voters.StatusClient
	voteCheck    *voters.VoteCheck
	duplicates   *voters.DuplicateDetector
	versions     voters.Versions
	versionsTask periodic.Task // runs versions.Poll
	signersTask  periodic.Task // runs [Node.watchSigners]
}

// startStatusChecks creates the checks, and serves this node's status. Raft needs that to bootstrap a region.
func (n *Node) startStatusChecks() error {
	regionName := n.dataDir.Identity.Region
	n.checks = statusChecks{raftStatus: n.RaftStatus, failures: &n.failures}
	n.checks.client = &voters.StatusClient{Host: n.host, Region: regionName, OnStatus: n.checks.onStatus}
	n.checks.voteCheck = &voters.VoteCheck{
		Others:     n.roster.OtherUnretired,
		Recoveries: n.state.recoveryCount,
		GetStatus:  n.checks.client.Status,
		Name:       n.roster.Name,
		Logger:     n.log,
	}

	n.checks.versions = voters.Versions{
		Self:      n.host.ID(),
		Region:    regionName,
		Known:     n.cfg.latestStateVersion(),
		Release:   n.cfg.Version,
		State:     n.state,
		Raft:      n.voter.raftForVersions,
		Document:  n.Document,
		GetStatus: n.checks.client.Status,
		Regions:   n.regionStateVersions,
		Name:      n.roster.Name,
		Logger:    n.log,
	}
	n.checks.duplicates = &voters.DuplicateDetector{
		Host:       n.host,
		Access:     n.access,
		Started:    n.startedAt,
		Recoveries: n.state.recoveryCountOrZero,
		Stop:       n.failures.failUnlessClosing,
		Logger:     n.log,
		HasLeader:  func() bool { return n.RaftStatus().Leader != "" },
	}

	srv, err := voters.ServeStatus(n.host, n.access, voters.StatusConfig{
		Version:              n.cfg.Version,
		StateVersion:         n.checks.versions.Known,
		Region:               regionName,
		Raft:                 n.RaftStatus,
		Retention:            n.cfg.retentionOptions(),
		DiskFullOn:           n.pruning.forecastFullDisk,
		Read:                 n.state.readStale,
		Changed:              n.feed.Changed,
		Wall:                 n.cfg.Env.Wall,
		Recoveries:           n.state.recoveryCountOrZero,
		Acknowledged:         n.voter.acknowledgedIndex,
		Duplicates:           n.checks.duplicates,
		CommitLatencyBuckets: n.history.CommitLatencyBuckets,
		Survey:               n.survey,
		Addresses:            func(p peer.ID) []string { return n.peers.manager.ProbeAddresses(p) },
	})
	if err != nil {
		return err
	}

	n.closers.Add(srv.Close)
	return nil
}

// survey implements [voters.StatusConfig.Survey]. Requests can arrive before the status reporter exists.
func (n *Node) survey(ctx context.Context, scope voters.SurveyScope) *voters.Survey {
	if !n.running.Load() {
		return nil
	}
	return n.status.Survey(ctx, scope)
}

// watchSigners checks which other regions can sign, and returns the delay before the next check.
func (n *Node) watchSigners() time.Duration {
	n.status.WatchSigners(n.ctx)
	return status.SignersInterval
}

// onStatus handles a status from another node of the region. It records the node's state version, and stops this voter
// if the status shows that the region was recovered without it.
func (c *statusChecks) onStatus(from peer.ID, s *voters.NodeStatus) {
	c.versions.Observe(from, s)

	// Only a running voter acts on the status. A read replica learns of a recovery from the ledger. A starting voter
	// uses [voters.VoteCheck.MayVote], which first checks that the sender is still a voter.
	if c.raftStatus().Role == "" {
		return
	}
	if err := c.voteCheck.CheckStatus(from, s); err != nil {
		c.failures.fail(err)
	}
}
