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
	var rows []*Row
	scanned, err := x.scan(ctx, q, limit+1, func(row *Row) bool {
		rows = append(rows, row)
		return len(rows) <= limit
	})
	if err != nil {
		return nil, err
	}

	page := &wire.CallPage{Next: scanned.next, Unsearched: scanned.unsearched}
	if len(rows) > limit {
		rows = rows[:limit]
		page.Next = rows[limit-1].Number
	}
	if err := x.readAttachments(ctx, rows...); err != nil {
		return nil, err
	}

	page.Calls = make([]wire.Call, len(rows))
	for i, row := range rows {
		calls.Shorten(&row.Call)
		page.Calls[i] = row.Call
	}

	page.FirstEntry, err = x.First(ctx)
	return page, err
}

// scanResult says how far [Index.scan] got.
type scanResult struct {
	next       int64 // the number of the last call that was read, if a limit has ended the scan
	unsearched int64 // see [wire.CallPage.Unsearched]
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

// scan calls visit for each call that a query selects, until visit returns false. It first reads size calls.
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
		s.unsearched++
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

	hasTerms := calls.HasTerms(&row.Call, s.terms)
	if !hasTerms && (row.ArgumentsState == wire.ArgumentsUnavailable || missing == wire.ArgumentsUnavailable) {
		s.unsearched++
	}
	return hasTerms, nil
}
