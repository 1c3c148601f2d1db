// Package callreport lists the tool calls in a ledger replayed by an audit, and reports how complete the list is.
//
// It builds its own call index from the replay, so rows match `bizra log` without trusting any node. An attachment is
// used only if its digest is signed in the entry. The index and attachments are stored in temporary files, so memory
// use does not grow with the ledger. Verifying the ledger is left to the audit.
package callreport

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callindex"
)

// Config says what to list.
type Config struct {
	// Ledger is the state that a successful audit has left. It ends at the certificate.
	Ledger      fsm.ViewOpener
	Attachments *audit.Attachments
	// Dir is an empty directory for temporary files. They have the arguments of calls, so the caller must delete it.
	Dir string

	Query wire.ActivityQuery
	// Select and Search are further filters, and may be nil. Only Search may look at a call's arguments.
	Select, Search func(*wire.Call) bool

	// Progress is called with the work that is done, and the total.
	Progress func(done, total int64)
}

// List calls visit for each call that passes the filters, in the order in which the region recorded them. After an
// error, the list is incomplete.
func List(ctx context.Context, cfg Config, visit func(*wire.Call) error) (_ *Coverage, err error) {
	coverage, err := fsm.Query(cfg.Ledger, newCoverage)
	if err != nil {
		return nil, err
	}

	// The ledger is read twice: for what the index lacks, and by the index.
	entries := coverage.LastEntry + 1 - coverage.FirstEntry
	progressOf := func(pass int64) func(next int64) {
		return func(next int64) { cfg.Progress(pass*entries+next-coverage.FirstEntry, 2*entries) }
	}

	notes, err := openNotes(ctx, filepath.Join(cfg.Dir, "notes.db"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, notes.close()) }()

	err = fsm.WithView(cfg.Ledger, func(view *fsm.View) error {
		return notes.read(ctx, view, cfg.Attachments, coverage, progressOf(0))
	})
	if err != nil {
		return nil, err
	}

	index, err := callindex.Open(ctx, filepath.Join(cfg.Dir, "calls.db"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, index.Close()) }()

	index.UseAttachments(func(entry int64) ([]attachment.Text, error) { return notes.attachmentsOf(ctx, entry) })
	if err := index.Load(ctx, cfg.Ledger, coverage.To.Time(), progressOf(1)); err != nil {
		return nil, err
	}

	err = index.Each(ctx, cfg.Query, func(call *wire.Call, hasWords bool) error {
		if cfg.Select != nil && !cfg.Select(call) {
			return nil
		}

		// A call without its arguments may be one that the search asks for.
		if isFound := hasWords && (cfg.Search == nil || cfg.Search(call)); !isFound {
			coverage.Unsearched.add(call)
			return nil
		}

		coverage.Calls++
		coverage.WithoutArguments.add(call)
		return visit(call)
	})
	if err != nil {
		return nil, err
	}

	if coverage.ClaimedEarlier, err = countClaimedEarlier(ctx, index, &cfg); err != nil {
		return nil, err
	}
	if coverage.ClaimedLater, err = countClaimedLater(ctx, index, &cfg); err != nil {
		return nil, err
	}

	coverage.Complete = coverage.Unsearched == Missing{}
	return coverage, nil
}

// countClaimedEarlier counts the calls that only their agent's clock keeps out of the list. An agent chooses the time
// of its call, so it could otherwise move a payment into a period whose audit is over.
func countClaimedEarlier(ctx context.Context, index *callindex.Index, cfg *Config) (count int64, err error) {
	since := cfg.Query.Since
	if since.IsZero() {
		return 0, nil
	}

	query := cfg.Query
	query.Since = time.Time{}
	query.Until = since
	if query.RecordedSince.Before(since) {
		query.RecordedSince = since
	}

	err = index.Each(ctx, query, func(call *wire.Call, hasWords bool) error {
		if cfg.mayMatch(call, hasWords) {
			count++
		}
		return nil
	})
	return count, err
}

// countClaimedLater is [countClaimedEarlier] for the end of the period, which an agent's clock can be ahead of.
func countClaimedLater(ctx context.Context, index *callindex.Index, cfg *Config) (count int64, err error) {
	until := cfg.Query.Until
	if until.IsZero() {
		return 0, nil
	}

	query := cfg.Query
	query.Since = until
	query.Until = time.Time{}

	err = index.Each(ctx, query, func(call *wire.Call, hasWords bool) error {
		recorded, err := time.Parse(time.RFC3339, call.RecordedAt)
		if err == nil && recorded.Before(until) && cfg.mayMatch(call, hasWords) {
			count++
		}
		return err
	})
	return count, err
}

// mayMatch reports whether a call passes the further filters, or lacks the arguments that a search needs.
func (cfg *Config) mayMatch(call *wire.Call, hasWords bool) bool {
	if cfg.Select != nil && !cfg.Select(call) {
		return false
	}

	isFound := hasWords && (cfg.Search == nil || cfg.Search(call))
	return isFound || call.ArgumentsState != ""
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
