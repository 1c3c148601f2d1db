package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/bizra/bizra/sdk/wire"
)

// listConversation returns the calls in a conversation or a session. A row that the index lacks would keep its texts,
// so the voter's attachments must confirm the list. Otherwise the search reads the ledger from now on.
func (s *copySearch) listConversation(ctx context.Context, name string) (found []wire.Call, err error) {
	var unlisted []int64
	if s.scan == nil {
		unlisted, err = s.region.ConversationEntries(ctx, name)
		if err != nil && !errors.Is(err, wire.ErrNotFound) { // a node of 0.1.0 cannot tell
			return nil, err
		}
	}

	listed := map[int64]bool{}
	err = s.visitCalls(ctx, []wire.CallQuery{{Session: name}}, func(call *wire.Call) error {
		found = append(found, *call)
		if call.Entry != nil {
			listed[*call.Entry] = true
		}
		return nil
	})
	if err != nil || !slices.ContainsFunc(unlisted, func(index int64) bool { return !listed[index] }) {
		return found, err
	}

	status, err := s.region.Status(ctx)
	if err != nil {
		return nil, err
	}
	s.scan, s.unsearched = s.finder.newLedgerScan(status.Ledger.First, status.Ledger.Size), 0
	return s.listConversation(ctx, name)
}

// nameConversation tells the caller how an order can name the conversation of a selected call. It reads one entry for
// each agent, because the calls of an agent's conversation have the same tag.
func (s *copySearch) nameConversation(ctx context.Context, name string, call *wire.Call) error {
	key := fmt.Sprint(call.AgentID, " ", call.ConversationDigest != "")
	if s.finder.OnConversation == nil || call.Session == name || call.Entry == nil || s.named[key] {
		return nil
	}

	recorded, err := s.region.Entry(ctx, strconv.FormatInt(*call.Entry, 10), "")
	if errors.Is(err, wire.ErrNotFound) {
		return nil // it is in another ledger
	}
	if err != nil || recorded.Sent == nil || recorded.Sent.Conversation == "" ||
		recorded.Receipt.Digest != call.Digest {
		return err
	}
	s.named[key] = true

	// Any other instance of the agent may have unsubmitted calls, but only a keyed tag is the agent's own.
	agentID := call.AgentID
	isInstance := recorded.Call != nil && !call.IsInLocalLog() && identityOf(recorded.Call).name != agentID
	if call.ConversationDigest != "" && isInstance {
		agentID = ""
	}
	s.finder.OnConversation(wire.ConversationName(agentID, recorded.Sent.Conversation))
	return nil
}

// isInLedger reports whether the entries of a row are those of the node's ledger. A workstation's index also has the
// calls that went to other ledgers, where other calls have these indexes.
func (s *copySearch) isInLedger(ctx context.Context, call *wire.Call) (bool, error) {
	if s.scan != nil || call.Entry == nil || !call.IsInLocalLog() {
		return true, nil
	}

	_, err := s.region.Receipt(ctx, call.Digest)
	if errors.Is(err, wire.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

func (s *copySearch) noteAttempt(call *wire.Call, isInLedger bool) {
	if s.finder.OnAttempt != nil {
		s.finder.OnAttempt(call, isInLedger)
	}
}
