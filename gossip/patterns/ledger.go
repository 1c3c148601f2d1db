package patterns

import (
	"context"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/pattern"
)

const (
	announceFor = 10 * time.Minute // how long a pattern is sent to peers that connect later
	sharingMax  = 256              // committed patterns that are shared at the same time
)

// Registered returns a [Validator] that accepts a pattern, a statement that an agent shares with all nodes, if that
// agent is registered with the signing key in the pattern's region. document returns the federation document. read
// calls fn with this node's copy of a region's ledger. If there is none, the valid signature is enough.
func Registered(
	document func() *federation.Document, read func(region string, fn func(*fsm.View) error) error,
) Validator {
	return func(_ context.Context, env *pci.Envelope, p *pattern.Pattern) gossip.Validation {
		if _, ok := document().Region(p.Region); !ok {
			return gossip.Validation{Result: gossip.Ignore, Why: "the federation document has no such region"}
		}

		result := gossip.Validation{Result: gossip.Accept, Origin: p.Region}
		checkAgent := func(v *fsm.View) error {
			a, err := v.Registry().Agent(env.Sender.AgentID)
			if err != nil || !a.ActsWith(env.Sender.PublicKey, time.Now().UnixMilli()) {
				result = gossip.Validation{
					Result: gossip.Ignore,
					Why:    "the agent is not known to be registered in that region",
				}
			}
			return nil
		}

		_ = read(p.Region, checkAgent) // without the ledger, the signature is enough
		return result
	}
}

// ShareResult stores the patterns (statements that agents share with all nodes) that a voter has just applied, and
// announces them if it is the leader. It skips denied proofs and retries. It does not block.
func (s *Store) ShareResult(ctx context.Context, res *fsm.Result) {
	for i := range res.Receipts {
		if r := &res.Receipts[i]; r.Action == action.PatternElevate && r.Accepted() && !r.Repeated {
			s.shareInBackground(ctx, r.Index)
		}
	}
}

// ShareEntries stores the patterns (statements that agents share with all nodes) in the ledger entries that a read
// replica has just applied. It skips denied proofs, and does not block.
func (s *Store) ShareEntries(ctx context.Context, entries []*entry.Entry) {
	for _, e := range entries {
		if e.Envelope != nil && e.Envelope.Payload.Action == action.PatternElevate && e.Outcome.Code == pci.Success {
			s.shareInBackground(ctx, e.Index)
		}
	}
}

// shareInBackground stores and shares the pattern (an agent's statement) at a ledger index, in a new goroutine. If
// sharingMax are already running, it skips the pattern, which then remains only in the ledger.
func (s *Store) shareInBackground(ctx context.Context, index int64) {
	select {
	case s.shareSlots <- struct{}{}:
	default:
		return
	}
	s.cfg.Go(func() {
		defer func() { <-s.shareSlots }()
		if err := s.shareEntry(index); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Warn("failed to share a pattern", "entry", index, "error", err)
		}
	})
}

// shareEntry stores the pattern (an agent's statement for all nodes) in a committed entry of this region's ledger. If
// this node is the leader, it also announces the pattern to all nodes.
func (s *Store) shareEntry(index int64) error {
	e, err := fsm.Query(s.cfg.State, func(v *fsm.View) (*entry.Entry, error) { return v.Entry(index) })
	if err != nil {
		return err
	}
	if s.cfg.Leading() {
		return s.Share(e.Envelope, time.Now().Add(announceFor))
	}
	_, err = s.Add(e.Envelope)
	return err
}
