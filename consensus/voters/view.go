package voters

import (
	"context"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// StateView is a consistent view of the replicated state, such as [fsm.View].
type StateView interface {
	CheckpointCount() int64
	CheckpointAt(number int64) (*entry.UnsignedCheckpoint, error)
	Withheld() int64
	WithheldAt(number int64) (*entry.UnsignedCheckpoint, error)
	Voters() ([]registry.Voter, error)
	Entry(index int64) (*entry.Entry, error)
	Document() (*federation.Document, error)
	DocumentAt(index int64) (*federation.Document, error)
}

// withheldView presents the withheld checkpoints in place of the published ones. See [WithheldReader].
type withheldView struct{ StateView }

func (v withheldView) CheckpointCount() int64 { return v.Withheld() }
func (v withheldView) CheckpointAt(n int64) (*entry.UnsignedCheckpoint, error) {
	return v.WithheldAt(n)
}

// WithheldReader returns a reader that makes [CheckpointComparer] compare the withheld checkpoints instead of the
// published ones. A checkpoint is withheld while too many others wait for other regions to certify them. Comparing
// those still stops a diverged replica while that is stalled.
func WithheldReader(read Reader) Reader {
	return func(ctx context.Context, fn func(StateView) error) error {
		return read(ctx, func(v StateView) error { return fn(withheldView{v}) })
	}
}

// Reader calls fn with a view of the state, which is valid only during the call. If the Reader returns an error, what
// fn read may be wrong.
type Reader func(ctx context.Context, fn func(StateView) error) error

// LinearizableReader reads with [region.Region.Read], on the leader.
func LinearizableReader(r *region.Region) Reader {
	return func(ctx context.Context, fn func(StateView) error) error {
		return r.Read(ctx, func(sm region.StateMachine) error {
			return fsm.WithView(sm, func(v *fsm.View) error { return fn(v) })
		})
	}
}

// RaftVoters returns the voters of a Raft configuration.
func RaftVoters(c raft.Configuration) []peer.ID {
	var ids []peer.ID
	for _, s := range c.Servers {
		if id, err := peer.Decode(string(s.ID)); err == nil && s.Suffrage == raft.Voter {
			ids = append(ids, id)
		}
	}
	return ids
}
