package node

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/readindex"
	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

// voter holds the parts that only a voter runs. On a read replica, all are nil. The methods are safe for concurrent
// use, and skip the parts that have not started.
//
// The parts start one after another while the node already serves, also when a read replica is promoted. Raft comes
// first, and applies entries before the duties exist. Each part therefore has its own atomic pointer.
type voter struct {
	startMu      sync.Mutex // held while Raft starts, so that closeReplica can wait for it
	raft         atomic.Pointer[region.Region]
	lossDetector atomic.Pointer[attester.LossDetector] // set before raft; stays nil with [Config.Alone]

	catchUpTask periodic.Task // runs until the voter has caught up once
	caughtUp    atomic.Bool   // the voter has applied everything that was committed before it started

	// The duties; see [Node.startVoterDuties].
	comparer         atomic.Pointer[voters.CheckpointComparer]
	withheldComparer atomic.Pointer[voters.CheckpointComparer] // see [fsm.View.WithheldAt]
	membership       atomic.Pointer[voters.Voters]             // stays nil with [Config.Alone]
	mirrors          atomic.Pointer[follow.Mirrors]            // nil while there are no other regions
	attester         atomic.Pointer[attester.Driver]
}

// notifyApplied passes a result of the state machine to the duties that have started.
func (v *voter) notifyApplied(res *fsm.Result) {
	if comparer := v.comparer.Load(); comparer != nil && res.Checkpoint != nil {
		comparer.Sealed()
	}
	if withheld := v.withheldComparer.Load(); withheld != nil && res.Withheld != nil {
		withheld.Sealed()
	}
	if driver := v.attester.Load(); driver != nil {
		driver.Applied(res)
	}

	if membership := v.membership.Load(); membership != nil {
		if res.VotersChanged {
			membership.Changed()
		}
		if res.Transfer != nil {
			membership.Transfer(*res.Transfer)
		}
	}
}

// closeDuties closes everything but Raft, which the duties use.
func (v *voter) closeDuties() error {
	return errors.Join(closeIfSet(&v.attester), closeIfSet(&v.mirrors), closeIfSet(&v.membership),
		closeIfSet(&v.comparer), closeIfSet(&v.withheldComparer), closeIfSet(&v.lossDetector))
}

// closeIfSet closes the part that p points to, unless it is nil.
func closeIfSet[T any, P interface {
	*T
	io.Closer
}](p *atomic.Pointer[T]) error {
	if part := P(p.Load()); part != nil {
		return part.Close()
	}
	return nil
}

// proposer returns this node's Raft as an interface, which is nil on a read replica. A nil pointer in an interface
// would not compare equal to nil.
func (v *voter) proposer() submit.Region {
	if r := v.raft.Load(); r != nil {
		return r
	}
	return nil
}

// sealAfterProposal asks Raft to propose a seal for a client that waits for a certificate. It implements
// [submit.Config.SealAfterProposal].
func (v *voter) sealAfterProposal() {
	if r := v.raft.Load(); r != nil {
		r.SealAfterProposal()
	}
}

// raftForReads is [voter.proposer] for linearizable reads.
func (v *voter) raftForReads() readindex.Raft {
	if r := v.raft.Load(); r != nil {
		return r
	}
	return nil
}

// raftForVersions is [voter.proposer] for raising the state version.
func (v *voter) raftForVersions() voters.VersionRaft {
	if r := v.raft.Load(); r != nil {
		return r
	}
	return nil
}

// acknowledgedIndex returns the last committed Raft index that another voter has acknowledged to this node, or 0.
func (v *voter) acknowledgedIndex(p peer.ID) uint64 {
	if r := v.raft.Load(); r != nil {
		return r.Acknowledged(raft.ServerID(p.String()))
	}
	return 0
}

// runsRaft reports whether Raft has started or is starting. See also [Node.isVoter], which is true earlier.
func (v *voter) runsRaft() bool { return v.raft.Load() != nil }

func (v *voter) isLeader() bool {
	r := v.raft.Load()
	return r != nil && r.IsLeader()
}

// onCheckpointAgreed tells attestation that a majority of the voters has computed the same checkpoint.
func (v *voter) onCheckpointAgreed(number int64) {
	if d := v.attester.Load(); d != nil {
		d.Agreed(number)
	}
}

// onCertificateAwaited tells attestation that a client waits for a certificate that covers size entries.
func (v *voter) onCertificateAwaited(size int64) {
	if d := v.attester.Load(); d != nil {
		d.Awaited(size)
	}
}

// onMirrorSealed tells attestation that a region's mirror has executed another checkpoint, or has been opened.
func (v *voter) onMirrorSealed(origin string, _ *entry.UnsignedCheckpoint) {
	if d := v.attester.Load(); d != nil {
		d.Executed(origin)
	}
}

// onMirrorRefused tells attestation that a region has sent entries that fail verification or replay.
func (v *voter) onMirrorRefused(r *follow.Refusal) {
	if d := v.attester.Load(); d != nil {
		d.Diverged(r)
	}
}

// onCheckpoint passes another region's new signed checkpoint to its mirror, whose entries must reproduce it.
func (v *voter) onCheckpoint(origin string, signed checkpoint.Checkpoint) {
	if mirror := v.mirrorOf(origin); mirror != nil {
		mirror.ExpectCheckpoint(signed)
	}
}

// mirrorOf returns the mirror of another region's ledger, or nil.
func (v *voter) mirrorOf(region string) *follow.Mirror {
	if mirrors := v.mirrors.Load(); mirrors != nil {
		return mirrors.Of(region)
	}
	return nil
}

// mirrorSource returns a region's mirror as a source from which this region's other voters can update theirs. It
// reports false if there is none.
func (v *voter) mirrorSource(region string) (follow.Source, bool) {
	if mirrors := v.mirrors.Load(); mirrors != nil {
		return mirrors.Source(region)
	}
	return follow.Source{}, false
}

// foreignVoters returns the voters that the mirrored ledgers list, for the access rules.
func (v *voter) foreignVoters() map[peer.ID]p2p.ForeignVoter {
	if mirrors := v.mirrors.Load(); mirrors != nil {
		return mirrors.Voters()
	}
	return nil
}
