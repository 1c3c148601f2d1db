package nodetest

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
)

// Day is a day of log time.
const Day = 24 * time.Hour

const (
	pollInterval   = 5 * time.Millisecond
	proofsPerAgent = 50 // below every quota of the default constitution
)

// Clock is an environment whose wall clock can be adjusted. Several nodes may share it.
type Clock struct {
	node.Env
	ahead atomic.Int64
}

// Wall returns the current time, including all adjustments.
func (c *Clock) Wall() time.Time { return c.Env.Wall().Add(time.Duration(c.ahead.Load())) }

// Advance moves the clock forward, or backward if by is negative.
func (c *Clock) Advance(by time.Duration) { c.ahead.Add(int64(by)) }

// Running returns the underlying node, or nil after Down.
func (n *Node) Running() *node.Node { return n.node }

// Agent returns a new signer that uses the node's time.
func (n *Node) Agent() *fsmtest.Sender {
	n.agents++
	return n.fed.Agent(fmt.Sprint("agent-", n.agents), n.Clock.Wall().UnixMilli())
}

// PassDay advances the clock by one day, opens the given number of sessions, and calls [Node.Prune].
func (n *Node) PassDay(ctx context.Context, sessions int) (wire.RetentionStatus, error) {
	n.Clock.Advance(Day)
	for ; sessions > 0; sessions -= proofsPerAgent {
		if err := n.openSessions(ctx, min(sessions, proofsPerAgent)); err != nil {
			return wire.RetentionStatus{}, err
		}
	}
	return n.Prune(ctx)
}

func (n *Node) openSessions(ctx context.Context, count int) error {
	agent := n.Agent()
	proofs := make([][]byte, count)
	for i := range proofs {
		data := map[string]any{"region": "a", "session": fmt.Sprint(agent.AgentID, "-", i)}
		proofs[i] = agent.Sign(action.SessionOpen, data, "").Canonical()
	}

	// After a leap, the leader refuses proofs until it has compared its clock again.
	results, err := n.node.Submit(ctx, proofs)
	for err != nil && n.node.Failure() == nil && periodic.Sleep(ctx, pollInterval) == nil {
		results, err = n.node.Submit(ctx, proofs)
	}

	for i := range results {
		if !results[i].Receipt.HasEntry {
			return fmt.Errorf("a session of %s was not recorded: %+v", agent.AgentID, results[i])
		}
	}
	return err
}

// Prune waits until all entries are certified, writes a snapshot if one is due, and prunes the ledger.
func (n *Node) Prune(ctx context.Context) (wire.RetentionStatus, error) {
	for {
		var size, certified int64
		err := n.node.Read(func(v *fsm.View) (err error) {
			if size, err = v.Ledger().Size(); err == nil {
				certified, err = v.CertifiedSize()
			}
			return err
		})
		if err == nil && certified == size {
			return n.node.Prune(ctx), nil
		}

		if err == nil {
			err = periodic.Sleep(ctx, pollInterval)
		}
		if err != nil {
			return wire.RetentionStatus{}, err
		}
	}
}
