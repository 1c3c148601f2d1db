package memory

import (
	"context"
	"fmt"
	"hash/maphash"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"
)

// Limits of a search, and of a history.
const (
	QueryBytesMax = 4096
	ResultsMax    = 100
	termsMax      = 64
)

// The constants of ranking.
const (
	candidates   = 100              // the best memories of each ranking, which set its scale
	lengthWeight = 0.3              // how much less a word counts in a long text
	vectorWeight = 0.3              // words have the rest
	nearWeight   = 0.6              // share of the best score within two neighbors
	runWeight    = 0.3              // share of the best score among all neighbors
	runPlaces    = 20               // neighbors are at most this many places apart,
	runTime      = 30 * time.Minute // and this much time
)

// ErrQueryTooLong is returned for a query above [QueryBytesMax].
var ErrQueryTooLong = fmt.Errorf("a query has at most %d bytes: shorten it", QueryBytesMax)

// A view is the rows that a search may read. Its scores depend on nothing else, so they tell nothing about other
// scopes.
type view struct {
	rows  []*row        // nil for a memory that cannot be found
	start map[int64]int // where each scope begins in rows, by its number
}

// Search returns the best live memories for a query, or the newest for an empty one. A memory whose text equals the
// query comes first. It reads only the scopes whose [Memory.Key] allowed accepts. A limit outside 1 to [ResultsMax]
// means ResultsMax.
func (x *Index) Search(
	ctx context.Context, allowed func(key string) bool, query string, limit int, now time.Time,
) (found []Memory, err error) {
	if len(query) > QueryBytesMax {
		return nil, ErrQueryTooLong
	}
	if limit < 1 || limit > ResultsMax {
		limit = ResultsMax
	}

	listing := strings.TrimSpace(query) == ""
	terms := queryTerms(query)
	vector := x.embedQuery(ctx, query)
	err = x.do(ctx, func(ctx context.Context) error {
		v := x.view(allowed, now.UnixMilli())
		scores, err := x.rank(ctx, v, terms, vector)
		if err != nil {
			return err
		}

		v.raiseExact(scores, maphash.String(x.seed, query), listing)
		for _, i := range v.best(scores, limit) {
			if err := x.read(ctx, `WHERE m.place = ?`, []any{v.rows[i].place}, func(_ int64, m Memory, _ string) error {
				if !listing {
					m.Score = scores[i] / 2
				}
				found = append(found, m)
				return nil
			}); err != nil {
				return err
			}
		}

		return nil
	})

	return found, err
}

// raiseExact gives the top score to the memories whose text has the query's hash, or to all in a listing.
func (v view) raiseExact(scores []float64, hash uint64, listing bool) {
	for i, r := range v.rows {
		if r != nil && (listing || r.hash == hash) {
			scores[i] = 2 // above every other score
		}
	}
}

func (x *Index) view(allowed func(key string) bool, now int64) view {
	v := view{start: map[int64]int{}}
	for key, n := range x.numbers {
		if allowed(key) {
			v.start[n] = len(v.rows)
			v.rows = append(v.rows, x.scopes[n]...)
		}
	}

	for i, r := range v.rows {
		expired := r.until != 0 && r.until <= now
		if r.dead || expired {
			v.rows[i] = nil
		}
	}

	return v
}

// best returns the positions of the k highest scores above 0. Of two equal memories, the newer comes first.
func (v view) best(scores []float64, k int) (top []int) {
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

// scale maps the scores of the best candidates to 0…weight. Lower scores stay just above 0, so that they still count as
// matches.
func (v view) scale(scores []float64, weight float64) {
	top := v.best(scores, candidates)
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
func (x *Index) rank(ctx context.Context, v view, terms []string, vector []byte) ([]float64, error) {
	own, err := x.byWords(ctx, v, terms)
	if err != nil {
		return nil, err
	}
	if vector == nil {
		v.scale(own, 1)
		return v.withNeighbors(own), nil
	}

	similar, err := x.byVector(ctx, v, vector)
	v.scale(own, 1-vectorWeight)
	v.scale(similar, vectorWeight)
	for i := range own {
		own[i] += similar[i]
	}
	return v.withNeighbors(own), err
}

// byWords computes BM25, with each term counted once in a text. The function of FTS5 would take its statistics from all
// scopes.
func (x *Index) byWords(ctx context.Context, visible view, terms []string) ([]float64, error) {
	scores := make([]float64, len(visible.rows))
	live := 0.0
	length := 0.0
	low := int64(math.MaxInt64)
	high := int64(0)
	for _, r := range visible.rows {
		if r != nil {
			live++
			length += float64(r.terms)
			low = min(low, r.place)
			high = max(high, r.place)
		}
	}

	var matches []int
	for _, term := range terms {
		var places string // one string is several times faster than a row for each
		const query = `SELECT ifnull(group_concat(rowid), '') FROM words WHERE words MATCH ? AND rowid BETWEEN ? AND ?`
		if err := x.db.QueryRowContext(ctx, query, `"`+term+`"`, low, high).Scan(&places); err != nil {
			return nil, err
		}

		matches = matches[:0]
		for p := range strings.SplitSeq(places, ",") {
			place, err := strconv.ParseInt(p, 10, 64)
			start, ok := visible.start[place>>32]
			position := start + int(place&(1<<32-1))
			if ok && err == nil && x.row(place) != nil && visible.rows[position] != nil {
				matches = append(matches, position)
			}
		}

		rarity := math.Log(1 + (live-float64(len(matches))+0.5)/(float64(len(matches))+0.5))
		for _, i := range matches {
			scores[i] += rarity / (1 - lengthWeight + lengthWeight*float64(visible.rows[i].terms)*live/length)
		}
	}

	return scores, nil
}

// withNeighbors raises the matches that the same author wrote into the same scope shortly before or after a good match.
// A memory that does not match by itself gets nothing, because separate notes often have nothing in common.
func (v view) withNeighbors(own []float64) []float64 {
	near := map[int]float64{}
	run := map[int]float64{}
	for _, i := range v.best(own, candidates) {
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

	return own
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
	ctx context.Context, allowed func(key string) bool, prefix string,
) (m Memory, history []Memory, err error) {
	err = x.do(ctx, func(ctx context.Context) error {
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
