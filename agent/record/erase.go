package record

import (
	"context"
	"time"

	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
)

// An erased call keeps its tool, effects, verdict and proofs. Its first line also keeps its old digest, under a keyed
// seal, so that a change from before or after the erasure still shows.

// Erase removes the texts of some records from the store; see also [store.Store.Compact]. live has the sessions and
// conversations of all other calls.
func (r *Recorder) Erase(
	ctx context.Context, calls map[string]*store.LogLine, live map[string]bool, mark store.Erased,
) error {
	// Only the lines lead to the other tables, so they come last.
	err := r.home.Store.Update(ctx, func(tx *store.Tx) error {
		outbox.EraseItems(tx, calls)
		for _, pending := range decodePending(tx.AllPending()) {
			if calls[pending.Record] != nil {
				pending.Erased, pending.Transcript, pending.Noisy = true, "", nil
				pending.Data.RemoveTexts()
				pending.save(tx)
			}
		}

		forgetConversations(tx, calls, live, mark.Expired)
		return nil
	})
	if err != nil {
		return err
	}

	return r.home.Store.EraseLines(ctx, calls, func(line *store.LogLine) *store.LogLine {
		kept := line.WithoutTexts(mark)
		if line.At != "" {
			kept.Erased.Digest = signedDigest(r.home.Settings, calls[line.ID])
			kept.Seal = logDigest(r.home.Settings, kept)
		}
		return kept
	})
}

// forgetConversations removes what the store has about the conversations of erased calls. One that goes on keeps its
// name, and after an expiry also the sources of its texts.
func forgetConversations(tx *store.Tx, calls map[string]*store.LogLine, live map[string]bool, isExpiry bool) {
	done := map[[3]string]bool{}
	for _, call := range calls {
		names := [3]string{call.Conversation, call.Session, call.Project}
		if done[names] {
			continue
		}
		done[names] = true

		isLive := live[call.Conversation] || live[call.Session]
		if !isLive || !isExpiry {
			tx.ForgetQuotes(call)
		}
		if !isLive && call.Session == call.Conversation {
			tx.ForgetSession(call.Session)
		}
	}
}

// KeepDaysMin is the shortest retention period.
const KeepDaysMin = 2

// NeedsOrder reports whether only an erasure in the region can explain that a record lacks its texts. The seal does
// not, because the user can read its key.
func NeedsOrder(record *store.LogLine) bool {
	mayHaveExpired := record.At < store.FormatTime(time.Now().UTC().AddDate(0, 0, -KeepDaysMin))
	return record.Erased != nil && (!record.Erased.Expired || !mayHaveExpired)
}

// signedDigest returns the digest that a record's proof must have.
func signedDigest(active *settings.Settings, record *store.LogLine) string {
	digest := logDigest(active, record)
	if record.Erased != nil && record.Seal == digest {
		return record.Erased.Digest
	}
	return extendLogDigest(active, digest, record.Ran)
}
