package store

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homefile"
)

// The log shows the user what agents did. It stays on this machine, because it has the text of calls. The first line of
// a call has a time and the decision, and never changes. Later lines with the same id add the result and the entries in
// the ledger.

const (
	logBytesMax  = 40 << 20 // older lines are deleted
	linesAtATime = 256      // that one transaction reads, because calls wait meanwhile
	logTimeout   = 2 * time.Second
)

// Log appends a line to the log.
func (tx *Tx) Log(line *LogLine) {
	data := addChecksum(line.Encode())
	tx.exec("INSERT INTO log VALUES (ifnull((SELECT max(position) FROM log), 0) + ?, ?)",
		int64(len(data)), data)
	tx.exec("DELETE FROM log WHERE position <= last_insert_rowid() - ?", int64(logBytesMax))
}

// Log appends a line that belongs to no other change. It ignores errors, so it is only for lines that no record needs.
func (s *Store) Log(line *LogLine) {
	ctx, cancel := context.WithTimeout(context.Background(), logTimeout)
	defer cancel()

	_ = s.Update(ctx, func(tx *Tx) error {
		tx.Log(line)
		return nil
	})
}

// LogIsComplete reports whether no line has been deleted because of its age.
func (tx *Tx) LogIsComplete() bool {
	return tx.queryRow("SELECT max(position) FROM log").number(0) <= logBytesMax
}

// OldestLine returns the first line of the log, or nil.
func (tx *Tx) OldestLine() *LogLine {
	for _, stored := range tx.queryLines("ORDER BY position LIMIT 1") {
		return parseLine(stored.data)
	}
	return nil
}

type storedLine struct {
	position int64
	data     []byte
}

// peekID returns the ID of a line without parsing it, if the line begins as [LogLine.Encode] writes it.
func (l storedLine) peekID() (id string, isUsual bool) {
	rest, isUsual := bytes.CutPrefix(l.data, []byte(`{"id":"`))
	text, _, _ := bytes.Cut(rest, []byte(`"`))
	return string(text), isUsual
}

func (tx *Tx) queryLines(clauses string, args ...any) (lines []storedLine) {
	for r := range tx.queryRows("SELECT position, line FROM log "+clauses, args...) {
		lines = append(lines, storedLine{position: r.number(0), data: []byte(r.text(1))})
	}
	return lines
}

// linesBackward returns the valid lines, latest first. With only, it may skip the lines of other IDs.
func (s *Store) linesBackward(only map[string]bool, yield func(*LogLine, error) bool) {
	before := int64(math.MaxInt64)
	for {
		var page []storedLine
		err := s.View(func(tx *Tx) {
			page = tx.queryLines("WHERE position < ? ORDER BY position DESC LIMIT ?", before, int64(linesAtATime))
		})
		if err != nil {
			yield(nil, fmt.Errorf("failed to read the log: %w", err))
			return
		}

		for _, stored := range page {
			before = stored.position
			if id, isUsual := stored.peekID(); only != nil && isUsual && !only[id] {
				continue
			}
			if line := parseLine(stored.data); line.ID != "" && !yield(line, nil) {
				return
			}
		}
		if len(page) < linesAtATime {
			return
		}
	}
}

// Records returns the calls in the log, latest first, each with what its later lines add.
func (s *Store) Records() iter.Seq2[*LogLine, error] { return s.RecordsAmong(nil) }

// RecordsAmong is [Store.Records], but saves time by skipping most calls that have none of the given IDs.
func (s *Store) RecordsAmong(ids map[string]bool) iter.Seq2[*LogLine, error] {
	lines := func(yield func(*LogLine, error) bool) { s.linesBackward(ids, yield) }
	return func(yield func(*LogLine, error) bool) {
		later := map[string][]*LogLine{} // by id, latest first
		for line, err := range lines {
			if err != nil {
				yield(nil, err)
				return
			}
			if line.At == "" {
				later[line.ID] = append(later[line.ID], line)
				continue
			}

			for _, addition := range slices.Backward(later[line.ID]) {
				line.add(addition)
			}
			delete(later, line.ID)
			if !yield(line, nil) {
				return
			}
		}
	}
}

// HasDamagedLine reports whether it finds a line in the log that is not what was written.
func (s *Store) HasDamagedLine() bool {
	isFound := false
	s.linesBackward(nil, func(line *LogLine, err error) bool {
		isFound = err == nil && line.IsDamaged
		return !isFound
	})
	return isFound
}

// ReadLog calls each for at most limit lines after a cursor, in order, and returns the cursor after them. The first
// cursor is "". If the log no longer has the cursor's line, ReadLog begins again with the oldest one. A line without an
// ID stands for one that is unreadable or missing.
func (s *Store) ReadLog(cursor string, limit int, each func(*LogLine) error) (next string, err error) {
	var after int64
	_, _ = fmt.Sscan(cursor, &after) // an invalid cursor matches no line

	var page []storedLine
	err = s.View(func(tx *Tx) {
		last := tx.queryLines("WHERE position = ?", after)
		if len(last) == 0 || (last[0].cursor() != cursor && parseLine(last[0].data).Erased == nil) {
			after = 0
		}
		page = tx.queryLines("WHERE position > ? ORDER BY position LIMIT ?", after, int64(limit))
	})
	if err != nil {
		return cursor, fmt.Errorf("failed to read the log: %w", err)
	}
	if len(page) == 0 {
		return cursor, nil
	}

	for _, stored := range page {
		// A position counts bytes, so it shows if a damaged page hides lines. An erasure changes a line's length.
		line := parseLine(stored.data)
		followsGap := after > 0 && stored.position-int64(len(stored.data)) != after && line.Erased == nil
		if followsGap && hasChecksum(string(stored.data)) {
			err = each(&LogLine{first: stored.data, IsDamaged: true})
		}
		if err := cmp.Or(err, each(line)); err != nil {
			return cursor, err
		}
		after = stored.position
	}
	return page[len(page)-1].cursor(), nil
}

// cursor has a digest, because another line can get the position after a crash of the machine, or in a new store.
func (l storedLine) cursor() string {
	return fmt.Sprintf("%d %s", l.position, homefile.ShortDigest(l.data))
}
