package callindex

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/sdk/go/calls"
)

// A search by text or by session reads a short probe of each call, and then their attachments in the order of their
// files. Only an intact or erased attachment can rule a call out. All other calls are decided by [search.matches],
// which reports what is missing or damaged.

const probeSchema = `CREATE TABLE IF NOT EXISTS probes (ran INTEGER PRIMARY KEY, probe BLOB NOT NULL);`

const probeTextMax = 2 << 10 // a call with a longer [calls.SearchedText] is a candidate of each search

// probeOf returns the probe of a call, whose followup may be nil. Of its attachments, it has only the beginnings of the
// salted digests.
func probeOf(stored *Row, followup *calls.Followup) []byte {
	probe := binary.AppendVarint(make([]byte, 0, 128), stored.Ran)
	probe = binary.AppendVarint(probe, stored.Number-stored.Ran)

	row := stored.Row
	if followup != nil {
		row.Complete(followup, time.Time{})
	}
	text := calls.SearchedText(&row.Call)
	if len(text) > probeTextMax {
		text = ""
	}

	if row.Entry != nil {
		_ = row.ReadAttachments(func(ref *calls.Ref) (string, bool, error) { // only its reader could fail
			kind := keyOfText
			if bytes.Equal(ref.Sum, row.ConversationSum) {
				kind = keyOfConversation
			}

			key := attachmentstore.KeyOf(ref.Entry, ref.Sum)
			probe = appendBytes(binary.AppendVarint(binary.AppendVarint(probe, kind), key.Entry), key.Prefix[:])
			return "", false, nil
		})
	}
	return appendBytes(binary.AppendVarint(probe, keysEnd), text)
}

// What precedes each key in a probe, and follows the last one.
const (
	keysEnd int64 = iota
	keyOfConversation
	keyOfText
)

// changesProbe reports whether a followup, which may be nil, gives its call another text.
func changesProbe(followup *calls.Followup) bool {
	return followup != nil && (followup.OutputSum != nil || followup.ReasonSum != nil || followup.Reason != "")
}

// probed is a call during a search.
type probed struct {
	ran, number int64
	marks       calls.Marks
	from, to    int // its keys
	isLong      bool
}

// batch is a part of a search.
type batch struct {
	rows []*Row // the candidates
	size int    // of the part, with the calls that were ruled out
	last int64  // the number of its last call
}

// readCandidates returns those of the next size calls that may match.
func (s *search) readCandidates(ctx context.Context, size int) (batch, error) {
	if s.sieve == nil {
		clause, args := buildClauses("calls", &s.indexed)
		rows, err := s.index.queryRows(ctx, clause+" LIMIT ?", append(args, size)...)
		if len(rows) == 0 {
			return batch{}, err
		}
		return batch{rows: rows, size: len(rows), last: rows[len(rows)-1].Number}, nil
	}

	all, keys, err := s.readProbes(ctx, size)
	if len(all) == 0 || err != nil {
		return batch{}, err
	}

	found := batch{size: len(all), last: all[len(all)-1].number}
	if passed := s.sift(all, keys); len(passed) > 0 {
		const listed = `FROM json_each(?) j CROSS JOIN calls c ON ran = j.value ORDER BY j.key`
		list, _ := json.Marshal(passed) // numbers cannot fail
		found.rows, err = s.index.queryRows(ctx, listed, string(list))
	}
	return found, err
}

// readProbes returns the next calls in order, and the keys of the attachments that the search needs.
func (s *search) readProbes(ctx context.Context, size int) (all []probed, keys []attachmentstore.Key, err error) {
	table, column := "probes", "c.probe"
	if inOrderOfArrival(&s.indexed) {
		table, column = "calls", "(SELECT probe FROM probes WHERE ran = c.ran) AS probe"
	}
	clause, args := buildClauses(table, &s.indexed)

	// The driver takes much longer to return a row than SQLite to read it.
	joining := `SELECT CAST(group_concat(probe, '') AS BLOB) FROM (SELECT ` + column + ` ` + clause + ` LIMIT ?)`
	joined, err := queryAll(ctx, s.index, joining, append(args, size), func(b *[]byte) []any { return []any{b} })
	if err != nil || len(joined[0]) == 0 {
		return nil, nil, err
	}

	all, keys = make([]probed, 0, size), make([]attachmentstore.Key, 0, 2*size)
	probes := newRunReader(joined[0])
	for probes.hasMore() {
		call := probed{ran: probes.readInt(), from: len(keys)}
		call.number = call.ran + probes.readInt()
		for kind := probes.readInt(); kind != keysEnd && probes.err == nil; kind = probes.readInt() {
			key := attachmentstore.KeyOf(probes.readInt(), probes.readBytes())
			if kind == keyOfConversation || len(s.terms) > 0 {
				keys = append(keys, key)
			}
		}

		text := probes.readBytes()
		call.to, call.marks, call.isLong = len(keys), s.sieve.Mark(text), len(text) == 0
		all = append(all, call)
	}

	slices.SortFunc(all, s.compare) // group_concat promises no order
	return all, keys, s.index.noteDamage(probes.err)
}

// compare orders two calls as [buildClauses] does.
func (s *search) compare(a, b probed) int {
	switch {
	case s.indexed.After == 0:
		return cmp.Compare(b.ran, a.ran)
	case s.indexed.ByTime:
		return cmp.Compare(a.ran, b.ran)
	default:
		return cmp.Compare(a.number, b.number)
	}
}

// sift returns the [Row.Ran] of each call that its attachments do not rule out.
func (s *search) sift(all []probed, keys []attachmentstore.Key) (passed []int64) {
	marks := make([]calls.Marks, len(keys))
	isRead := make([]bool, len(keys))
	s.index.scanAttachments(keys, func(key int, _ [sha256.Size]byte, text []byte) {
		marks[key] |= s.sieve.Mark(text)
		isRead[key] = true
	})

	for _, call := range all {
		for _, attached := range marks[call.from:call.to] {
			call.marks |= attached
		}
		if s.sieve.Passes(call.marks) || call.isLong || slices.Contains(isRead[call.from:call.to], false) {
			passed = append(passed, call.ran)
		}
	}
	return passed
}
