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

// What an agent sent is visible only to readers and to that agent. A route for a lower role must call
// [view.checkMayView] before it returns any of it.

// authorizeViewer authorizes a request to a route that shows parts of entries. It admits readers, senders with the
// route's role, and active agents that have proved their key.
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

// identifyViewer verifies the sender's credentials, so that [view.checkMayView] can rely on them. It returns the reason
// if the sender is not a reader.
func identifyViewer(ctx context.Context, who *auth.Principal) error {
	err := who.Authorize(ctx, auth.Reader)
	if err != nil {
		// The first call of Key checks the key token's expiry. Make it now, so that the token cannot expire during a
		// long poll.
		who.Key()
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

// checkMayView returns an error unless the sender may see the contents of an entry: it must be a reader, or the agent
// that signed the entry and is still active.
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

const agentAuthAdvice = "To authenticate as an agent, use --key FILE, an SDK, or a key token as the bearer token " +
	"(see \"Prove a key\" in the HTTP reference)."

// deniedError returns the error for a sender that is neither a reader nor the right agent. The message has the rule,
// followed by why the sender is not a reader, which also decides between status 401 and 403.
func deniedError(who *auth.Principal, rule string) error {
	denied := &auth.DeniedError{Detail: rule}
	if notReader, ok := errors.AsType[*auth.DeniedError](who.Check(auth.Reader)); ok {
		denied.Unauthenticated = notReader.Unauthenticated
		denied.Detail += " " + notReader.Detail
	}
	return denied
}

// attachmentFilter returns a predicate for the attachments of a proof that the sender may see. A reader sees all. The
// agent that signed the proof sees only a provider's receipt, which it needs for an audit. One key serves many
// conversations and projects, so it must not unlock their records and memories.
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
