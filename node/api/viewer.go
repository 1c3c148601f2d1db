package api

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// What an agent sent goes only to readers and to that agent. A route for a lower role must ask [view.checkMayView]
// before it returns any of it.

// authorizeViewer authorizes a request to a route that shows parts of entries. A registered agent needs only its key
// for such a route.
func (s *Server) authorizeViewer(ctx context.Context, who *auth.Principal, role auth.Role) error {
	err := identifyViewer(ctx, who)
	if _, denied := errors.AsType[*auth.DeniedError](err); !denied {
		return err
	}

	err = who.Authorize(ctx, role)
	if err != nil && who.Key() != nil {
		if _, notAgent := findActiveAgent(ctx, s.backend, *who.Key()); notAgent == nil {
			return nil
		}
	}
	return err
}

// identifyViewer verifies what [view.checkMayView] needs to know. It returns the reason if the sender is no reader.
func identifyViewer(ctx context.Context, who *auth.Principal) error {
	err := who.Authorize(ctx, auth.Reader)
	if err != nil {
		who.Key() // a key token counts if it is valid now, however long the request waits
	}
	return err
}

// findActiveAgent is [view.activeAgent] on the node's own state.
func findActiveAgent(ctx context.Context, backend Backend, key [32]byte) (agent *registry.Agent, err error) {
	err = withView(ctx, backend, Stale, func(v view) (err error) {
		agent, err = v.activeAgent(key)
		return err
	})
	return agent, err
}

// activeAgent returns the agent that may sign with a key now, or [fsm.ErrNotFound]. It never returns an approver.
func (v view) activeAgent(key [32]byte) (*registry.Agent, error) {
	a, err := v.Registry().AgentByKey(key)
	if err == nil && !a.ActsWith(key, time.Now().UnixMilli()) {
		return nil, fsm.ErrNotFound
	}
	return a, err
}

// activeApprover returns the approver that may sign with a key now, or [fsm.ErrNotFound].
func (v view) activeApprover(key [32]byte) (*registry.Agent, error) {
	a, err := v.Registry().AgentByKey(key)
	if err == nil && !a.DecidesWith(key, time.Now().UnixMilli()) {
		return nil, fsm.ErrNotFound
	}
	return a, err
}

// checkMayView returns an error unless the sender is a reader, or the agent that signed an entry and is not revoked.
func (v view) checkMayView(who *auth.Principal, index int64) error {
	if who.Has(auth.Reader) {
		return nil
	}
	if who.Key() != nil {
		e, err := v.Entry(index)
		if err != nil {
			return err
		}
		if e.Envelope != nil && e.Envelope.Sender.PublicKey == *who.Key() {
			if _, err := v.activeAgent(*who.Key()); !errors.Is(err, fsm.ErrNotFound) {
				return err
			}
		}
	}

	return deniedError(who, fmt.Sprintf("Only readers and the agent that signed entry %d "+
		"can view it. %s", index, agentAuthAdvice))
}

const agentAuthAdvice = "To authenticate as an agent, use --key FILE or an SDK."

// deniedError returns the error for a sender that is neither a reader nor the right agent.
func deniedError(who *auth.Principal, rule string) error {
	denied := &auth.DeniedError{Detail: rule}
	if notReader, ok := errors.AsType[*auth.DeniedError](who.Check(auth.Reader)); ok {
		denied.Unauthenticated = notReader.Unauthenticated
		denied.Detail += " " + notReader.Detail
	}
	return denied
}

// attachmentFilter says which texts beside a proof a request may see. The agent that signed it gets only a provider's
// receipt, for an audit. One key serves many conversations and projects, and must not open their records and memories.
func (v view) attachmentFilter(
	who *auth.Principal, proof *entry.Entry,
) (isVisible func(*attachment.Attachment) bool, _ error) {
	if who.Has(auth.Reader) {
		return func(*attachment.Attachment) bool { return true }, nil
	}
	if err := v.checkMayView(who, proof.Index); err != nil {
		return nil, err
	}

	receipt, found := attachment.ParseDigest(proof.Envelope.Payload.Data.At("meta").At("receipt"))
	if !found {
		return nil, deniedError(who, "Only readers can view attachments other than a provider's receipt, and this "+
			"proof has no provider's receipt.")
	}
	return func(text *attachment.Attachment) bool { return text.Sum() == receipt.SHA256 }, nil
}
