// Package callreport lists the tool calls in a ledger replayed by an audit, and accounts for every entry.
//
// It reads the replay twice. The first pass notes what later entries say about calls: results, decisions and erasures.
// The second streams one row for each call, from the same function as `bizra log`, without an index and without
// trusting any node. An attachment is used only if its digest is signed in the entry. The notes are stored in a
// temporary file, so memory use does not grow with the ledger. Verifying the ledger is left to the audit.
package callreport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/internal/callreader"
)

// batchBytes is the size of the entries that are read together.
const batchBytes = 4 << 20

// Config says what to list.
type Config struct {
	// Ledger is the state that a successful audit has left. It ends at the certificate.
	Ledger fsm.ViewOpener
	// Source and Token supply the attachments; see [audit.NewAttachments].
	Source audit.Source
	Token  string
	// Dir is an empty directory for a temporary file. That has some attachments, so the caller must delete it.
	Dir string

	Query wire.CallQuery

	// Progress is called with the work that is done, and the total.
	Progress func(done, total int64)
}

// List calls visit for each call that passes the filters, in the order of the ledger. After an error, the list is
// incomplete. If a filter has a name that never existed, the error is an [*UnknownNameError], and visit has not been
// called.
func List(ctx context.Context, cfg Config, visit func(*wire.Call) error) (_ *Coverage, err error) {
	notes, err := openNotes(ctx, filepath.Join(cfg.Dir, "notes.db"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, notes.close()) }()

	return fsm.Query(cfg.Ledger, func(view *fsm.View) (*Coverage, error) {
		coverage, err := newCoverage(view)
		if err != nil {
			return nil, err
		}

		list := &listing{Config: cfg, view: view, notes: notes, coverage: coverage}
		if err := list.takeNotes(ctx); err != nil {
			return nil, err
		}
		if err := list.visitCalls(ctx, visit); err != nil {
			return nil, err
		}

		coverage.Filters = filtersOf(&cfg.Query)
		coverage.Complete = coverage.Unsearched == Missing{} && coverage.Partial == 0
		return coverage, nil
	})
}

// listing is the state of one [List].
type listing struct {
	Config
	view     *fsm.View
	notes    *notes
	coverage *Coverage
	read     int64 // entries of both passes
}

// readEntries calls visit for each entry in the range of the coverage, with its row if it is a call.
func (l *listing) readEntries(
	ctx context.Context, reader *callreader.Reader, visit func(*entry.Entry, *calls.Row) error,
) error {
	end := l.coverage.LastEntry + 1
	for next := l.coverage.FirstEntry; next < end; {
		batch, err := l.view.Ledger().Entries(next, end, batchBytes)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if len(batch) == 0 {
			return fmt.Errorf("failed to read replayed entry %d", next)
		}

		for _, text := range batch {
			recorded, err := entry.Parse(text)
			if err != nil {
				return err
			}
			row, err := reader.Next(recorded)
			if err != nil {
				return err
			}
			if err := visit(recorded, row); err != nil {
				return err
			}
		}

		next += int64(len(batch))
		l.read += int64(len(batch))
		l.Progress(l.read, 2*(end-l.coverage.FirstEntry))
	}
	return nil
}

// takeNotes is the first pass.
func (l *listing) takeNotes(ctx context.Context) error {
	reader, err := callreader.New(l.view)
	if err != nil {
		return err
	}

	names := newNameChecker(&l.Query)
	attachments := audit.NewAttachments(l.Source, l.Token)
	err = l.readEntries(ctx, reader, func(recorded *entry.Entry, row *calls.Row) error {
		names.addEntry(recorded, row)
		l.coverage.addErasure(recorded)
		if err := l.notes.add(ctx, recorded, attachments); err != nil || row == nil || names.session.exists {
			return err
		}

		names.session.exists, err = l.mayBeInSession(ctx, recorded, row, attachments)
		return err
	})
	if err != nil {
		return err
	}

	if err := names.check(l.view, l.coverage); err != nil {
		return err
	}
	return l.notes.findGaps(ctx, l.coverage)
}

// mayBeInSession reports whether a call is in the query's conversation, or lacks the attachment that would tell.
func (l *listing) mayBeInSession(
	ctx context.Context, recorded *entry.Entry, row *calls.Row, attachments *audit.Attachments,
) (bool, error) {
	attached, err := attachments.Of(ctx, recorded)
	if err != nil {
		return false, err
	}

	matches, missing, err := row.MatchesSession(l.Query.Session, l.notes.attachmentReader(row, attached))
	return matches || missing != "", err
}

// visitCalls is the second pass. It puts each entry into exactly one count of the coverage.
func (l *listing) visitCalls(ctx context.Context, visit func(*wire.Call) error) error {
	reader, err := callreader.New(l.view)
	if err != nil {
		return err
	}

	coverage := l.coverage
	attachments := audit.NewAttachments(l.Source, l.Token)
	analyses := newAnalysisChecker(l.view.RegionRules())
	return l.readEntries(ctx, reader, func(recorded *entry.Entry, row *calls.Row) error {
		coverage.Entries++
		if row == nil {
			coverage.Others++
			return analyses.follow(recorded)
		}
		coverage.Calls++

		if err := l.notes.complete(ctx, row, coverage.To.Time()); err != nil {
			return err
		}

		if !l.mayMatch(row) {
			coverage.Excluded++
			return nil
		}

		attached, err := attachments.Of(ctx, recorded)
		if err != nil {
			return err
		}

		read := l.notes.attachmentReader(row, attached)
		if inSession, err := l.matchSession(row, read); !inSession || err != nil {
			return err
		}

		isListed := false
		if !calls.HasEffects(&row.Call, l.Query.Effect) && !l.hasClaimedEffects(recorded, reader) {
			err = l.excludeByAnalysis(row, read)
		} else {
			isListed, err = l.matchAttachments(row, read)
		}

		// A false analysis could keep a call out of a list by effect, but out of no other.
		if audit.IsAnalyzed(recorded) && (isListed || l.Query.Effect != "") {
			coverage.addDoubt(recorded.Index, analyses.findDoubt(recorded, reader.Document(), attached))
		}
		if !isListed || err != nil {
			return err
		}

		last := outcome.Signature{Grant: row.Grant}
		if row.RequestState == outcome.RequestApproved {
			last.Grant = row.Decided
		}
		if last.Grant != 0 {
			if err := reader.CompleteSignature(&last); err != nil {
				return err
			}
		}
		row.ApprovedAt = last.At

		coverage.addListed(&row.Call)
		return visit(&row.Call)
	})
}

// hasClaimedEffects reports whether only the sender can say if a call has the effects that the query wants.
func (l *listing) hasClaimedEffects(recorded *entry.Entry, reader *callreader.Reader) bool {
	analysis := recorded.Analysis
	isReadable := analysis != nil && analysis.Gap != outcome.GapUnreadable

	// An analysis that gave up reports unknown code, and may have missed any other effect.
	isUnknown := func(e effect.Effect) bool {
		e.Labels = e.Labels.Without(effect.Undeclared)
		return e == effect.UnknownTool() || (e.What == effect.Code && e.IsUnknown())
	}
	isAnalyzed := isReadable && !slices.ContainsFunc(analysis.Effects, isUnknown)
	if isAnalyzed || recorded.Envelope.Payload.Action == action.MemoryStore {
		return false
	}

	// A declaration says what a tool does, but only the input says which labels apply.
	constitution := &reader.Document().Constitution
	_, isDeclared := constitution.Tools.Find(recorded.Tool()).Effect(false)
	isLabel := func(word string) bool { return constitution.Labels[word] != nil }
	wantsLabel := slices.ContainsFunc(strings.Fields(strings.ToLower(l.Query.Effect)), isLabel)
	return !isDeclared || (wantsLabel && !isReadable)
}

// mayMatch applies the filters that depend on neither attachments nor the leader's analysis.
func (l *listing) mayMatch(row *calls.Row) bool {
	query := l.Query
	query.Effect = ""
	return calls.Matches(&query, &row.Call)
}

// excludeByAnalysis counts a call that lacks the wanted effects. If the source withholds its input, nobody can tell.
func (l *listing) excludeByAnalysis(row *calls.Row, read calls.ReadFunc) error {
	err := row.ReadAttachments(read)
	if row.ArgumentsState == wire.ArgumentsUnavailable {
		l.coverage.Unsearched.Unavailable++
	} else {
		l.coverage.Excluded++
	}
	return err
}

// matchSession applies the filter by session or conversation. It counts a call that does not pass.
func (l *listing) matchSession(row *calls.Row, read calls.ReadFunc) (inSession bool, err error) {
	inSession, missing, err := row.MatchesSession(l.Query.Session, read)
	switch {
	case inSession:
	case missing == "":
		l.coverage.Excluded++
	default:
		l.coverage.Unsearched.add(missing)
	}
	return inSession, err
}

// matchAttachments reads the attachments of a call that [listing.mayMatch], and applies the remaining filters. It
// counts a call that does not pass them.
func (l *listing) matchAttachments(row *calls.Row, read calls.ReadFunc) (isListed bool, err error) {
	missing, err := row.ReadConversation(read)
	if err := cmp.Or(err, row.ReadArguments(read)); err != nil {
		return false, err
	}

	// The words may be in the arguments or in the context.
	call, terms := &row.Call, calls.ParseTerms(l.Query.Text)
	missing = cmp.Or(call.ArgumentsState, missing)
	hasTerms := calls.HasTerms(call, terms)
	if !hasTerms {
		call.PartialMatch, err = row.FindPartial(terms, read)
		hasTerms = call.PartialMatch != "" && l.Query.Partial
	}

	err = cmp.Or(err, row.ReadAttachments(read))
	switch {
	case !hasTerms && call.PartialMatch != "":
		l.coverage.Partial++
	case !hasTerms && call.ArgumentsInvalid:
		l.coverage.Unsearched.Invalid++
	case !hasTerms && missing == "":
		l.coverage.Excluded++
	case !hasTerms:
		l.coverage.Unsearched.add(missing)
	case !calls.HasEffects(call, l.Query.Effect):
		l.coverage.Unsearched.ClaimedEffects++
	default:
		return true, err
	}
	return false, err
}

// newCoverage returns what the state says about the range of a list.
func newCoverage(view *fsm.View) (*Coverage, error) {
	firstIndex, err := view.Ledger().First()
	if err != nil {
		return nil, err
	}
	size, err := view.Ledger().Size()
	if err != nil {
		return nil, err
	}

	first, err := view.Entry(firstIndex)
	if err != nil {
		return nil, err
	}
	last, err := view.Entry(size - 1)
	if err != nil {
		return nil, err
	}

	generations, err := view.Documents().Generations()
	if err != nil {
		return nil, err
	}

	coverage := &Coverage{
		FirstEntry: first.Index,
		LastEntry:  last.Index,
		From:       outcome.Time(first.ClockMillis()),
		To:         outcome.Time(last.ClockMillis()),
	}
	for _, recovery := range generations {
		coverage.Recoveries = append(coverage.Recoveries, Recovery{
			Kept: recovery.Kept,
			At:   outcome.Time(recovery.SignedMillis),
		})
	}
	return coverage, nil
}
