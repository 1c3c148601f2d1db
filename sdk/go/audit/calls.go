package audit

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Analyzer repeats the leader's analysis of a tool call. The Engine of package sdk/go/leaderanalysis implements it.
type Analyzer interface {
	Replay(
		policy *constitution.Policy, data pci.Value, texts []attachment.Text, recorded *outcome.Analysis,
	) (result string, err error)
}

// AttachmentSource is a [Source] that also has attachments, as [client.Client] has.
type AttachmentSource interface {
	EntryAttachments(ctx context.Context, from int64, token string) (*wire.EntryAttachments, error)
}

// Calls counts what an audit has found about tool calls. It leaves out those of earlier audits.
type Calls struct {
	Analyses      map[string]int64 `json:"analyses"`       // calls, by the result of [Analyzer.Replay]
	SignedEffects int64            `json:"signed_effects"` // by their senders
	AddedEffects  int64            `json:"added_effects"`  // from the leader's analyses and the declared tools
}

// repeatAnalyses checks the calls among the next entries, and returns how many entries it has covered. It runs before
// they are applied, so that a later audit does not resume after a false analysis.
func (a *audit) repeatAnalyses(ctx context.Context, entries []*entry.Entry) (covered int, err error) {
	policy := a.machine.Policy()
	for i, entry := range entries {
		if a.cfg.Analyzer == nil || !isCall(entry) {
			continue
		}

		// An entry before this one changes the rules. If there is none, the state machine refuses this one.
		if policy == nil || (entry.Analysis != nil && entry.Analysis.Policy != policy.ID) {
			return max(i, 1), nil
		}

		texts, err := a.textsOf(ctx, entry)
		if err != nil {
			return 0, fmt.Errorf("audit: read the attachments of entry %d: %w", entry.Index, err)
		}

		data := entry.Envelope.Payload.Data
		result, err := a.cfg.Analyzer.Replay(policy, data, texts, entry.Analysis)
		if err != nil {
			return 0, notValid("entry %d: %w", entry.Index, err)
		}

		if a.report.Calls == nil {
			a.report.Calls = &Calls{Analyses: map[string]int64{}}
		}
		a.report.Calls.Analyses[result]++
		a.report.Calls.SignedEffects += int64(len(effect.ReadList(pci.ReadObject(data))))
		a.report.Calls.AddedEffects += int64(len(entry.Outcome.Added))
	}
	return len(entries), nil
}

func isCall(entry *entry.Entry) bool {
	if entry.Envelope == nil || entry.Envelope.Payload.Action != action.SessionTransition {
		return false
	}

	to, given := entry.Envelope.Payload.Data.Get("to")
	return !given || to.String() == "computing"
}

// textsOf returns the attachments that the source has for an entry. Entries must be asked for in order. The source
// need not be trusted, because the analysis finds an attachment by its digest.
func (a *audit) textsOf(ctx context.Context, entry *entry.Entry) (texts []attachment.Text, err error) {
	source, hasTexts := a.cfg.Source.(AttachmentSource)
	if !hasTexts || len(attachment.DigestsIn(entry.Envelope.Payload.Data)) == 0 {
		return nil, nil
	}

	if entry.Index >= a.textsEnd {
		if err := a.readTexts(ctx, source, entry.Index); err != nil {
			return nil, err
		}
	}

	for len(a.texts) > 0 && a.texts[0].Index <= entry.Index {
		listed := a.texts[0]
		a.texts = a.texts[1:]

		text := attachment.Text{Text: listed.Text}
		if listed.Index == entry.Index && pci.DecodeHex(text.Salt[:], listed.Salt) {
			texts = append(texts, text)
		}
	}
	return texts, nil
}

// readTexts reads the page of attachments that begins at an entry. The report counts the calls that lack theirs.
func (a *audit) readTexts(ctx context.Context, source AttachmentSource, from int64) error {
	const prunedSkip = 256

	a.texts = nil
	a.textsEnd = math.MaxInt64

	page, err := source.EntryAttachments(ctx, from, a.cfg.Token)
	problem, responded := errors.AsType[*wire.Problem](err)
	switch {
	case errors.Is(err, merkle.ErrPruned):
		a.textsEnd = from + prunedSkip
		return nil
	case responded && problem.Status < http.StatusInternalServerError && !problem.Temporary():
		return nil // the auditor may read only entries, or this node keeps no attachments
	case err != nil:
		return err
	}

	a.texts = page.Attachments
	if page.Next != nil {
		a.textsEnd = *page.Next
	}
	return nil
}
