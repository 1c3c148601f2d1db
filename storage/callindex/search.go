package callindex

import (
	"cmp"
	"context"
	"time"

	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

// Limits of a search among candidates.
const (
	scanBatch   = 1000            // calls that are read at a time
	siftBatch   = 4000            // the same for a search that rules most of them out unread
	scannedMax  = 20_000          // calls that are read for one page, without those
	scanTimeMax = 3 * time.Second // for one page, well before its request times out
)

// List returns the calls that a query selects. A search may return fewer than the limit, or none, although
// [wire.CallPage.Next] says that more follow.
func (x *Index) List(ctx context.Context, q wire.CallQuery) (*wire.CallPage, error) {
	limit := cmp.Or(q.Limit, wire.PageItemsDefault)
	page := &wire.CallPage{}

	// The partial matches after the last row belong to the next page, if there is one.
	var rows, partial []*Row
	var partialCount int64
	scanned, err := x.scan(ctx, q, limit+1, func(row *Row) bool {
		if row.PartialMatch == "" || q.Partial {
			if rows = append(rows, row); len(rows) <= limit {
				page.Partial = partialCount
			}
		} else if partialCount++; partialCount <= wire.PartialCallsMax {
			partial = append(partial, row)
		}
		return len(rows) <= limit
	})
	if err != nil {
		return nil, err
	}

	page.Next, page.Unsearched, page.Expired = scanned.next, scanned.unsearched, scanned.expired
	if len(rows) > limit {
		rows = rows[:limit]
		page.Next = rows[limit-1].Number
	} else {
		page.Partial = partialCount
	}

	if page.Calls, err = x.toListed(ctx, rows); err != nil {
		return nil, err
	}
	if page.Partial > 0 {
		page.PartialCalls, err = x.toListed(ctx, partial[:min(page.Partial, wire.PartialCallsMax)])
	}
	if err != nil {
		return nil, err
	}

	page.FirstEntry, err = x.First(ctx)
	return page, err
}

// toListed returns the calls of rows as a list shows them.
func (x *Index) toListed(ctx context.Context, rows []*Row) ([]wire.Call, error) {
	if err := x.readAttachments(ctx, rows...); err != nil {
		return nil, err
	}

	listed := make([]wire.Call, len(rows))
	for i, row := range rows {
		calls.Shorten(&row.Call)
		listed[i] = row.Call
	}
	return listed, nil
}

// scanResult says how far [Index.scan] got.
type scanResult struct {
	next       int64 // the number of the last call that was read, if a limit has ended the scan
	unsearched int64 // see [wire.CallPage.Unsearched]
	expired    int64
}

// search is the state of one [Index.scan].
type search struct {
	scanResult

	index    *Index
	query    *wire.CallQuery
	terms    []calls.Term
	indexed  wire.CallQuery // selects the remaining candidates
	sieve    *calls.Sieve   // nil if no attachment can rule them out
	deadline time.Time
}

// scan calls visit for each call that a query selects and for each partial match, until visit returns false. It first
// reads size calls.
func (x *Index) scan(ctx context.Context, query wire.CallQuery, size int, visit func(*Row) bool) (scanResult, error) {
	s := &search{
		index:    x,
		query:    &query,
		terms:    calls.ParseTerms(query.Text),
		indexed:  query,
		deadline: time.Now().Add(scanTimeMax),
	}

	unconverted, err := x.queryNumber(ctx, `SELECT `+unconvertedBelow)
	if err != nil {
		return s.scanResult, err
	}
	if unconverted != 0 {
		s.indexed = withoutInexactFilters(query)
	}

	s.sieve = calls.NewSieve(&s.indexed)
	err = s.run(ctx, size, visit)
	return s.scanResult, err
}

func (s *search) run(ctx context.Context, size int, visit func(*Row) bool) error {
	for scanned := 0; ; {
		candidates, err := s.readCandidates(ctx, size)
		if err != nil {
			return err
		}

		isOver, err := s.visitMatches(ctx, candidates.rows, visit)
		if isOver || err != nil || candidates.size < size {
			return err
		}
		if scanned += len(candidates.rows); scanned >= scannedMax || time.Now().After(s.deadline) {
			s.next = candidates.last
			return nil
		}

		if s.indexed.After != 0 {
			s.indexed.After = candidates.last
		} else {
			s.indexed.Before = candidates.last
		}

		size = scanBatch
		if len(candidates.rows)*siftBatch < candidates.size*scanBatch {
			size = siftBatch
		}
	}
}

// visitMatches calls visit for the candidates that match. It reports whether visit or the deadline has ended the scan.
func (s *search) visitMatches(ctx context.Context, rows []*Row, visit func(*Row) bool) (isOver bool, err error) {
	var texts map[string]string
	if len(s.terms) > 0 || s.query.Session != "" {
		texts = s.index.readTexts(rows)
	}

	read := s.index.attachmentReader(ctx, texts)
	for _, row := range rows {
		matches, err := s.matches(ctx, row, read)
		if err != nil || (matches && !visit(row)) {
			return true, err
		}

		// Candidates whose attachments are read one by one can make a single batch outlast the request.
		if time.Now().After(s.deadline) {
			s.next = row.Number
			return true, nil
		}
	}
	return false, nil
}

// matches decides about a candidate. It may add the row's arguments and conversation.
func (s *search) matches(ctx context.Context, row *Row, read calls.ReadFunc) (bool, error) {
	if !calls.Matches(s.query, &row.Call) {
		return false, nil
	}
	if isDouble, err := s.index.awaitsJoin(ctx, row); isDouble || err != nil {
		return false, err
	}

	inSession, missing, err := row.MatchesSession(s.query.Session, read)
	if missing == wire.ArgumentsUnavailable {
		s.countMissing(row)
	}
	if !inSession || err != nil {
		return false, err
	}

	if len(s.terms) == 0 {
		return true, nil
	}
	if err := row.ReadArguments(read); err != nil {
		return false, err
	}
	row.maskLocalArguments()
	if missing, err = row.ReadConversation(read); err != nil {
		return false, err
	}

	if calls.HasTerms(&row.Call, s.terms) {
		return true, nil
	}
	if row.ArgumentsState == wire.ArgumentsUnavailable || missing == wire.ArgumentsUnavailable {
		s.countMissing(row)
	}

	row.PartialMatch, err = row.FindPartial(s.terms, read)
	return row.PartialMatch != "", err
}

// countMissing counts a call that may match, but lacks an attachment.
func (s *search) countMissing(row *Row) {
	if s.index.hasExpired(row) {
		s.expired++
	} else {
		s.unsearched++
	}
}
