package memoryindex

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/bizra/bizra/sdk/wire"
)

// Limits of a search, and of a history.
const (
	QueryBytesMax = 4096
	ResultsMax    = wire.MemoriesMax
	termsMax      = 64
)

// The constants of ranking.
const (
	topScore     = 8.0              // words, neighbors and spelling give less than topScore-leaders
	candidates   = 100              // the best memories of each ranking, which set its scale
	lengthWeight = 0.15             // how much less a word counts in a long text
	vectorWeight = 0.3              // words have the rest
	nearWeight   = 0.6              // share of the best score within two neighbors
	runWeight    = 0.6              // share of the best score among all neighbors
	runPlaces    = 20               // neighbors are at most this many places apart,
	runTime      = 30 * time.Minute // and this much time
)

// How the first results are chosen with embeddings. See [Index.chooseTopResults].
const (
	leaders        = 3
	coverageMin    = 0.6 // a memory with less of the query gains nothing from its words
	coverageWeight = 4.0 // so that having the whole query outweighs any cosine
)

// ErrQueryTooLong is returned for a query above [QueryBytesMax].
var ErrQueryTooLong = fmt.Errorf("the query exceeds the limit of %d bytes: shorten it", QueryBytesMax)

// ErrPageGone says that a search with words no longer finds the memory [Query.After].
var ErrPageGone = errors.New("the last memory on the previous page no longer matches: restart the search")

// A Query says what [Index.Search] returns.
type Query struct {
	Text  string
	Limit int
	After int64 // [Memory.Index] of the last memory of the page before, or 0
	Size  int64 // the search fails with [ErrRestarted] if the index has fewer entries

	// Owners, if set, selects all memories of some owners that are not forgotten, instead of the live ones of all.
	Owners func(owner string) bool
}

func (q Query) isListing() bool { return strings.TrimSpace(q.Text) == "" }

// A view is the rows that a search may read. Its scores depend on nothing else, so they tell nothing about other
// scopes.
type view struct {
	rows  []*row        // nil for a memory that cannot be found
	start map[int64]int // where each scope begins in rows, by its number
}

// Search returns the best live memories for a query, or the latest for an empty one. A memory whose text equals the
// query comes first. It reads only the scopes whose [Memory.Key] allowed accepts. A limit outside 1 to [ResultsMax]
// means ResultsMax. degraded is as in [wire.MemoryList].
func (x *Index) Search(
	ctx context.Context, allowed func(key string) bool, query Query, now time.Time,
) (found []Memory, degraded string, err error) {
	if len(query.Text) > QueryBytesMax {
		return nil, "", ErrQueryTooLong
	}
	if query.Limit < 1 || query.Limit > ResultsMax {
		query.Limit = ResultsMax
	}

	vector := x.embedQuery(ctx, query.Text)
	err = x.withEntries(ctx, query.Size, func(ctx context.Context) error {
		v := x.visibleRows(allowed, query.Owners, now.UnixMilli())
		if x.options.Embed != nil && !query.isListing() {
			degraded = v.explainDegraded(vector)
		}

		scores, err := x.score(ctx, v, query, vector)
		if err != nil {
			return err
		}

		for _, i := range v.topK(scores, query.Limit) {
			if err := x.read(ctx, `WHERE m.place = ?`, []any{v.rows[i].place}, func(_ int64, m Memory, _ string) error {
				if !query.isListing() {
					m.Score = scores[i] / topScore
				}
				found = append(found, m)
				return nil
			}); err != nil {
				return err
			}
		}

		return nil
	})

	return found, degraded, err
}

// score returns the final score of each row of a view. The rows of earlier pages get 0.
func (x *Index) score(ctx context.Context, v view, query Query, vector []byte) ([]float64, error) {
	scores, err := x.rank(ctx, v, query.Text, vector)
	if err != nil {
		return nil, err
	}
	v.boostExactMatches(scores, maphash.String(x.seed, query.Text), query.isListing())

	if query.After == 0 {
		return scores, nil
	}
	return scores, v.dropEarlierPages(scores, query)
}

// dropEarlierPages clears the scores of the memory [Query.After] and of those that rank before it.
func (v view) dropEarlierPages(scores []float64, query Query) error {
	// A listing goes on even if that memory is gone, because all its scores are the same.
	last := topScore
	if !query.isListing() {
		at := slices.IndexFunc(v.rows, func(r *row) bool { return r != nil && r.entry == query.After })
		if at < 0 {
			return ErrPageGone
		}
		last = scores[at]
	}

	for i, r := range v.rows {
		tiesBefore := r != nil && scores[i] == last && r.entry >= query.After
		if scores[i] > last || tiesBefore {
			scores[i] = 0
		}
	}
	return nil
}

// boostExactMatches gives the top score to the memories whose text has the query's hash, or to all in a listing.
func (v view) boostExactMatches(scores []float64, hash uint64, listing bool) {
	for i, r := range v.rows {
		if r != nil && (listing || r.hash == hash) {
			scores[i] = topScore
		}
	}
}

// visibleRows returns the live rows of some scopes, or those that [Query.Owners] selects.
func (x *Index) visibleRows(allowed, owners func(string) bool, now int64) view {
	v := view{start: map[int64]int{}}
	for key, n := range x.numbers {
		if allowed(key) {
			v.start[n] = len(v.rows)
			v.rows = append(v.rows, x.scopes[n]...)
		}
	}

	for i, r := range v.rows {
		expired := r.until != 0 && r.until <= now
		wanted := !r.dead && !expired
		if owners != nil {
			wanted = !r.forgotten && owners(r.owner)
		}
		if !wanted {
			v.rows[i] = nil
		}
	}

	return v
}

// position returns where the row at a place is in the view. ok is false if it cannot be found.
func (v view) position(place int64) (i int, ok bool) {
	start, ok := v.start[place>>32]
	i = start + int(place&(1<<32-1))
	return i, ok && i < len(v.rows) && v.rows[i] != nil && v.rows[i].place == place
}

// topK returns the positions of the k highest scores above 0. Of two equal memories, the newer comes first.
func (v view) topK(scores []float64, k int) (top []int) {
	for i, score := range slices.Backward(scores) {
		beats := func(j int) bool {
			if score == scores[top[j]] {
				return v.rows[i].entry > v.rows[top[j]].entry
			}
			return score > scores[top[j]]
		}
		if score > 0 && (len(top) < k || beats(k-1)) {
			top = slices.Insert(top, sort.Search(len(top), beats), i)[:min(len(top)+1, k)]
		}
	}
	return top
}

// normalize maps the scores of the best candidates to 0…weight. Lower scores stay just above 0, so that they still
// count as matches.
func (v view) normalize(scores []float64, weight float64) {
	top := v.topK(scores, candidates)
	last := 0.0
	if len(top) == 0 {
		return
	} else if len(top) == candidates {
		last = 0.99 * scores[top[candidates-1]]
	}

	first := scores[top[0]]
	for i, s := range scores {
		scores[i] = weight * max((s-last)/(first-last), s/first/1000)
	}
}

// rank returns a score for each row of a view.
func (x *Index) rank(ctx context.Context, v view, query string, vector []byte) ([]float64, error) {
	scores, coverage, err := x.scoreByWords(ctx, v, queryTerms(query))
	if err != nil {
		return nil, err
	}
	v.normalize(scores, 1-vectorWeight)
	v.boostNeighbors(scores)
	if vector == nil {
		return scores, x.boostExactSpellings(ctx, v, scores, query)
	}

	similar, err := x.scoreByVector(ctx, v, vector)
	if err != nil {
		return nil, err
	}
	first, err := x.chooseTopResults(ctx, v, query, similar, coverage)
	if err != nil {
		return nil, err
	}

	v.normalize(similar, vectorWeight)
	v.boostNeighbors(similar)
	for i := range scores {
		scores[i] += similar[i]
	}
	err = x.boostExactSpellings(ctx, v, scores, query)

	for place, i := range first {
		scores[i] = topScore - 1 - float64(place)
	}
	return scores, err
}

// chooseTopResults returns the positions of the first results. They are ranked by cosine, because a paraphrase shares a
// word with unrelated memories more often than with its own. Words count only if a memory has most of the query, as in
// a search for a name or an ID. Partial matches and neighbors, which help to find a turn of a conversation, decide only
// the later results.
func (x *Index) chooseTopResults(
	ctx context.Context, v view, query string, cosines, coverage []float64,
) ([]int, error) {
	scores := make([]float64, len(coverage))
	for i, share := range coverage {
		scores[i] = coverageWeight * max(0, share-coverageMin)
	}
	err := x.boostExactSpellings(ctx, v, scores, query)

	for i, cosine := range cosines {
		scores[i] += cosine
	}
	first := v.topK(scores, leaders)

	// A term may only look like an ID, so the nearest memory is always among them.
	nearest := v.topK(cosines, 1)
	if len(first) == leaders && len(nearest) == 1 && !slices.Contains(first, nearest[0]) {
		first[leaders-1] = nearest[0]
	}
	return first, err
}

// boostNeighbors raises the matches that one author wrote into the same scope shortly before or after a good match.
// A memory that does not match by itself gets nothing, because separate notes often have nothing in common.
func (v view) boostNeighbors(own []float64) {
	near := map[int]float64{}
	run := map[int]float64{}
	for _, i := range v.topK(own, candidates) {
		a := v.rows[i]
		run[i] = max(run[i], own[i])
		for _, step := range []int{-1, 1} {
			for j, distance := i+step, 0; j >= max(0, i-runPlaces) && j < min(len(own), i+runPlaces+1); j += step {
				b := v.rows[j]
				if b == nil || !inSameRun(a, b) {
					continue
				}

				run[j] = max(run[j], own[i])
				distance++
				if distance <= 2 {
					near[j] = max(near[j], own[i])
				}
			}
		}
	}

	for i := range run {
		if own[i] > 0 {
			own[i] += nearWeight*near[i] + runWeight*run[i]
		}
	}
}

// inSameRun reports whether one author wrote two memories into one scope within runTime.
func inSameRun(a, b *row) bool {
	sameScope := a.place>>32 == b.place>>32
	millisApart := max(a.time-b.time, b.time-a.time)
	return sameScope && a.author == b.author && millisApart <= runTime.Milliseconds()
}

// Get returns the memory whose id begins with prefix, in the scopes that allowed accepts. It also returns memories that
// are not live. The history has its versions, oldest first and itself included: at most [ResultsMax] before it, and as
// many after it.
func (x *Index) Get(
	ctx context.Context, size int64, allowed func(key string) bool, prefix string,
) (m Memory, history []Memory, err error) {
	err = x.withEntries(ctx, size, func(ctx context.Context) error {
		bounds := []any{prefix, prefix + "\x7f"}
		if err := x.read(ctx, `WHERE id >= ? AND id < ?`, bounds, func(_ int64, other Memory, _ string) error {
			if allowed(other.Key) {
				m = other
				history = append(history, other)
				if len(history) > 1 {
					return ErrAmbiguous
				}
			}
			return nil
		}); err != nil {
			return err
		} else if history == nil {
			return ErrNotFound
		}
		return x.read(ctx, `WHERE id IN (WITH RECURSIVE
			older (id) AS (SELECT ?1 UNION SELECT o.id FROM older JOIN memories n USING (id)
				JOIN memories o ON o.id = n.memory ->> 'Replaces' AND o.replaced_by = n.id LIMIT ?2),
			newer (id) AS (SELECT ?1 UNION SELECT replaced_by FROM newer JOIN memories USING (id) LIMIT ?2)
			SELECT id FROM older UNION SELECT id FROM newer) ORDER BY m.place`,
			[]any{m.ID, ResultsMax + 1}, func(_ int64, version Memory, _ string) error {
				history = append(history, version)
				return nil
			})
	})
	if err != nil {
		return Memory{}, nil, err
	}
	return m, history[1:], nil
}
