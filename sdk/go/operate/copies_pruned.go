package operate

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// The functions in this file are the steps of a [copySearch] on a pruned node.

// scanRows visits the rows of all calls. On the way, it records the decisions, and whether the erasure's session occurs
// and was opened in the scanned entries.
func (s *copySearch) scanRows(ctx context.Context, visit func(*calls.Row) error) error {
	return s.scan.visitEntries(ctx, func(recorded *entry.Entry, row *calls.Row) error {
		if recorded.Accepted(action.ApprovalGrant) || recorded.Accepted(action.ApprovalEnd) {
			s.decisions[recorded.Index] = recorded.Outcome.Ends
		}
		if name := s.erasure.Session; name != "" && name == recorded.Outcome.Session {
			s.known[name] = true
			s.sawSessionOpen = recorded.OpensSession()
		}

		if row == nil {
			return nil
		}
		return visit(row)
	})
}

// scanCalls is [copySearch.visitCalls] with a single pass over the ledger.
func (s *copySearch) scanCalls(ctx context.Context, queries []wire.CallQuery, visit func(*wire.Call) error) error {
	return s.scanRows(ctx, func(row *calls.Row) error {
		at := slices.IndexFunc(queries, func(query wire.CallQuery) bool { return calls.Matches(&query, &row.Call) })
		if at < 0 {
			return nil
		}

		inSession, state, err := row.MatchesSession(queries[at].Session, s.scan.attachmentReader(ctx))
		if state == wire.ArgumentsUnavailable {
			s.unsearched++
		}
		if !inSession || err != nil {
			return err
		}

		call, err := s.scan.readCall(ctx, row)
		if err != nil {
			return err
		}
		return visit(call)
	})
}

// scanForArguments is [copySearch.addByArguments] for a pruned node. It adds every call that has signed one of the
// erasure's digests, because the latest may come from an agent that only copied the digest.
func (s *copySearch) scanForArguments(ctx context.Context) error {
	return s.scan.visitEntries(ctx, func(recorded *entry.Entry, row *calls.Row) error {
		if recorded.Envelope == nil {
			return nil
		}

		isSelected := false
		for _, signed := range attachment.DigestsIn(recorded.Envelope.Payload.Data) {
			digest := hex.EncodeToString(signed.SHA256[:])
			if slices.Contains(s.erasure.Attachments, digest) {
				s.known[digest] = true
				hasArguments := row != nil && (row.Request == digest || hex.EncodeToString(row.InputSum) == digest)
				isSelected = isSelected || hasArguments
				if row != nil && hex.EncodeToString(row.ConversationSum) == digest {
					s.noteAttempt(&row.Call, true) // the local log has the name too
				}
			}
		}
		if !isSelected {
			return nil
		}

		call, err := s.scan.readCall(ctx, row)
		if err != nil {
			return err
		}
		return s.addCall(ctx, call)
	})
}

// scanForCall returns the call with an ID, an approval ID, or a prefix of its proof's digest.
func (s *copySearch) scanForCall(ctx context.Context, id string) (*wire.Call, error) {
	isPrefix := len(id) >= wire.IDPrefixDigitsMin && !s.scan.isPrunedIndex(id)
	var found []*wire.Call
	err := s.scanRows(ctx, func(row *calls.Row) error {
		isRequest := row.Request != "" && id == wire.RequestName(row.Request, *row.Entry)
		hasDigest := isPrefix && strings.HasPrefix(row.Digest, id)
		if id != row.ID && !isRequest && !hasDigest {
			return nil
		}

		call, err := s.scan.readCall(ctx, row)
		found = append(found, call)
		return err
	})

	switch {
	case err != nil:
		return nil, err
	case len(found) == 0:
		return nil, fmt.Errorf("call %q is not in entry %d or later: %w", id, s.scan.oldest.Index, wire.ErrNotFound)
	case len(found) > 1:
		return nil, fmt.Errorf("%d calls match %q: enter more digits, or the index of an entry", len(found), id)
	}
	return found[0], nil
}

// mayMissCopies reports whether the entries that were pruned without an archive may belong to the selected calls.
// Other voters and old backups may still have their attachments, and so may this voter for some days.
func (s *copySearch) mayMissCopies() bool {
	switch {
	case s.scan == nil || s.scan.oldest.Index == 0:
		return false
	case s.isOpenEnded:
		return true
	case s.erasure.AgentID != "":
		return int64(s.agentRegisteredAt) <= s.scan.oldest.TimeMillis
	case s.erasure.Session != "":
		return !s.sawSessionOpen
	default:
		return slices.ContainsFunc(s.erasure.Attachments, func(digest string) bool { return !s.known[digest] })
	}
}
