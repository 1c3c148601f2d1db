package govern

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/bizra/bizra/internal/durable"
)

// entry is what a line of the journal changes in the backlog. One field is set.
type entry struct {
	Item     *OutboxItem `json:"item,omitempty"`     // the body has its steps
	Progress *progress   `json:"progress,omitempty"` // the body is a [chainState]
	Pause    *pause      `json:"pause,omitempty"`
	Start    *start      `json:"start,omitempty"`
	Turn     *keptTurn   `json:"turn,omitempty"`
}

// start is the first line of a compacted journal.
type start struct {
	ID  string `json:"id"`  // random, so that other processes notice the new file
	Seq uint64 `json:"seq"` // of the newest item so far
	Day daySum `json:"day,omitzero"`
}

// keptTurn is the newest turn of a CLI session, with the number of the item that changed it last.
type keptTurn struct {
	Seq  uint64 `json:"seq"`
	Turn turn   `json:"turn"`
}

// pause says why the items of an agent wait. Without an agent it holds for all items. Without a problem it ends the
// last pause.
type pause struct {
	Agent   string    `json:"agent,omitempty"`
	Until   time.Time `json:"until,omitzero"`
	Problem string    `json:"problem,omitempty"`

	Denies bool   `json:"denies,omitempty"` // the cause does not end by itself, so the agent's calls are denied
	Final  bool   `json:"final,omitempty"`  // the items are sent again only under other terms
	Terms  string `json:"terms,omitempty"`  // under which the region refused; see [admission.Terms]
}

// position says which items of a session are finished.
type position struct {
	Done uint64   `json:"done"`           // all items up to this one
	Also []uint64 `json:"also,omitempty"` // and these later ones
	From int64    `json:"from,omitempty"` // no waiting item is before this offset
}

func (p *position) finished(seq uint64) bool { return seq <= p.Done || slices.Contains(p.Also, seq) }

// progress is what the submitter has done in a session. It replaces the session's earlier progress.
type progress struct {
	Session string `json:"session"`
	position
	Items int   `json:"items,omitempty"` // finished since the last progress
	Bytes int64 `json:"bytes,omitempty"` // of their lines
	Over  bool  `json:"over,omitempty"`  // the session has ended in the ledger
}

// queue is the state of a session's items.
type queue struct {
	position
	Agent   string `json:"agent,omitempty"`
	Newest  uint64 `json:"newest,omitempty"` // number of the newest item
	ChainAt int64  `json:"chain_at"`         // offset of the newest progress, or -1
}

func (q *queue) waits() bool { return q.Newest > q.Done }

// backlog is the sum of the journal's entries. Its size depends on the number of sessions, not on that of items.
type backlog struct {
	End  int64  `json:"end"`  // offset after the last line
	Last int64  `json:"last"` // offset of that line
	Mark string `json:"mark"` // see [markOf]

	Seq     uint64              `json:"seq"`             // of the newest item
	Items   int                 `json:"items"`           // that wait
	Bytes   int64               `json:"bytes"`           // of their lines
	Spent   bool                `json:"spent,omitempty"` // some lines are of finished items
	Day     daySum              `json:"day,omitzero"`    // of all items, also the finished ones
	Damaged bool                `json:"damaged,omitempty"`
	Queues  map[string]queue    `json:"queues"` // by session in the ledger
	Turns   map[string]keptTurn `json:"turns"`  // by [keyOf] the CLI session; older ones are in dirSessions
	Pauses  map[string]pause    `json:"pauses"` // by agent
}

func newBacklog() *backlog {
	return &backlog{Queues: map[string]queue{}, Turns: map[string]keptTurn{}, Pauses: map[string]pause{}}
}

func (b *backlog) apply(l *line) {
	b.Last = l.at
	b.End = l.end
	b.Damaged = b.Damaged || l.damaged
	switch {
	case l.Item != nil:
		i := l.Item
		q, known := b.Queues[i.Session]
		if !known {
			q.Done = i.Seq - 1
			q.ChainAt = -1
		}
		if !q.waits() {
			q.From = l.at
		}

		q.Agent = i.Agent
		q.Newest = i.Seq
		b.Queues[i.Session], b.Items, b.Bytes = q, b.Items+1, b.Bytes+l.end-l.at
		if i.Seq > b.Seq { // otherwise compaction has copied the item, and its turn may be old
			b.Seq, b.Turns[keyOf(i.Turn.CLI)] = i.Seq, keptTurn{i.Seq, i.Turn}
			b.Day = daySum{dayOf(i.At), b.Day.on(dayOf(i.At)).Plus(i.Spent)}
		}
	case l.Progress != nil:
		p := l.Progress
		q := b.Queues[p.Session]
		q.position = p.position
		q.ChainAt = l.at
		b.Spent = b.Spent || p.Items > 0
		b.Queues[p.Session], b.Items, b.Bytes = q, b.Items-p.Items, b.Bytes-p.Bytes
		b.Seq = max(b.Seq, p.Done)
		if p.Over && !q.waits() { // the line of that item may be damaged
			delete(b.Queues, p.Session)
		}
	case l.Pause != nil:
		b.Pauses[l.Pause.Agent] = *l.Pause
		if l.Pause.Problem == "" {
			delete(b.Pauses, l.Pause.Agent)
		}
	case l.Start != nil:
		b.Seq = l.Start.Seq
		b.Day = l.Start.Day
	case l.Turn != nil:
		b.Turns[keyOf(l.Turn.Turn.CLI)] = *l.Turn
	}
}

// view is the journal at one moment. It stays readable while others append or compact.
type view struct {
	backlog
	file *os.File
}

// view returns the journal as it is now, without the turns. The caller must close the file.
func (j *journal) view() (s *view, err error) {
	s = &view{}
	s.file, _, err = j.read(func(b *backlog) {
		s.backlog = *b
		s.Queues, s.Pauses, s.Turns = maps.Clone(b.Queues), maps.Clone(b.Pauses), nil
	})
	return s, err
}

// first returns the offset before which no item waits.
func (b *backlog) first() int64 {
	from := b.End
	for _, q := range b.Queues {
		if q.waits() {
			from = min(from, q.From)
		}
	}
	return from
}

// waiting reports whether a line is an item that is not finished.
func (b *backlog) waiting(l *line) bool {
	if l.Item == nil {
		return false
	}
	q, known := b.Queues[l.Item.Session]
	return known && !q.finished(l.Item.Seq)
}

// chainOf returns the body of a queue's newest progress. It returns nil if there is none, or if it is damaged.
func (j *journal) chainOf(s *view, q *queue) ([]byte, error) {
	if q.ChainAt >= 0 {
		for l, err := range j.lines(s.file, q.ChainAt, s.End) {
			if err != nil || l.Progress == nil {
				return nil, err
			}
			return l.body, nil // only this line is wanted
		}
	}
	return nil, nil
}

const (
	// compactAfter is how many bytes of finished lines the journal may have, or as many as wait. So compaction copies
	// each byte once on average.
	compactAfter = 16 << 20
	// idleKept is how many turns, and how many sessions without items, a compacted journal keeps.
	// Older turns are in files, and the region knows where older sessions stand.
	idleKept = 128
	// damagedMax is how many damaged lines a compaction stores one by one, while hooks wait. If there are more, it
	// keeps the whole file.
	damagedMax = 16
)

// wasteful reports whether the journal should be compacted.
func (b *backlog) wasteful() bool { return b.Damaged || b.End-b.Bytes > max(b.Bytes, compactAfter) }

// spent reports whether the journal has items, and all are finished.
func (b *backlog) spent() bool { return b.Spent && b.Items <= 0 }

// compact replaces the journal by one without finished items, and moves damaged lines to dirRejected. The caller must
// hold the drain lock.
func (g *Governor) compact(ctx context.Context) error {
	stored, err := g.storeOldTurns() // first, because hooks wait while the lock is held
	if err != nil {
		return err
	}
	unlock, err := g.outbox.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return g.rewrite(stored, func(_ *entry, body []byte) []byte { return body })
}

// rewrite is [Governor.compact] for a caller that holds the append lock too. It drops the turns up to the number
// stored. edit may change each entry that is kept, and returns its body.
func (g *Governor) rewrite(stored uint64, edit func(e *entry, body []byte) []byte) error {
	j := g.outbox
	s, err := j.view()
	if err != nil {
		return err
	}
	defer s.file.Close()

	if err := j.look(func(b *backlog) { s.Turns = maps.Clone(b.Turns) }); err != nil {
		return err
	}

	maps.DeleteFunc(s.Turns, func(_ string, t keptTurn) bool { return t.Seq <= stored })
	f, err := os.OpenFile(j.path(durable.TemporaryPrefix+fileJournal), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode)
	if err != nil {
		return fmt.Errorf("compact the outbox: %w", err)
	}

	out := bufio.NewWriterSize(f, 64<<10)
	err = g.copyLive(s, func(e entry, body []byte) {
		body = edit(&e, body)
		_, _ = out.Write(appendLine(nil, e, body)) // Flush returns the error
	})
	err = errors.Join(err, out.Flush(), f.Sync(), f.Close())
	if err == nil {
		g.reached("before-replace")
		err = os.Rename(f.Name(), j.path(fileJournal))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("compact the outbox: %w", err), durable.RemoveIfExists(f.Name()))
	}

	g.reached("replaced")
	return durable.SyncDirs(j.path(""))
}

// storeOldTurns writes all turns but the newest to files. It returns the highest number among them.
func (g *Governor) storeOldTurns() (seq uint64, err error) {
	var turns []keptTurn
	if err := g.outbox.look(func(b *backlog) { turns = slices.Collect(maps.Values(b.Turns)) }); err != nil {
		return 0, err
	}

	slices.SortFunc(turns, func(a, b keptTurn) int { return cmp.Compare(a.Seq, b.Seq) })
	for _, t := range turns[:max(len(turns)-idleKept, 0)] {
		if err := writeJSON(g.turnPath(t.Turn.CLI), t.Turn, true); err != nil {
			return 0, err
		}
		seq = t.Seq
	}

	return seq, nil
}

// copyLive calls keep with the lines of a compacted journal. After damage it reads the whole journal, so that no offset
// needs to be right.
func (g *Governor) copyLive(s *view, keep func(e entry, body []byte)) error {
	keep(entry{Start: &start{ID: rand.Text(), Seq: s.Seq, Day: s.Day}}, nil)
	for _, t := range s.Turns {
		keep(entry{Turn: &t}, nil)
	}

	for _, p := range s.Pauses {
		keep(entry{Pause: &p}, nil)
	}

	sessions := slices.SortedFunc(maps.Keys(s.Queues), func(a, b string) int {
		return cmp.Compare(s.Queues[a].ChainAt, s.Queues[b].ChainAt)
	})
	for n, session := range sessions {
		q := s.Queues[session]
		if !q.waits() && n < len(sessions)-idleKept {
			continue
		}
		body, err := g.outbox.chainOf(s, &q)
		if err != nil {
			return err
		}
		keep(entry{Progress: &progress{Session: session, position: position{Done: q.Done}}}, body)
	}

	from := s.first()
	damaged := 0
	if s.Damaged {
		from = 0
	}

	for l, err := range g.outbox.lines(s.file, from, s.End) {
		switch {
		case err != nil:
		case l.damaged:
			damaged++
			if damaged <= damagedMax {
				err = g.rejectDamaged(l.body)
			} else if damaged == damagedMax+1 {
				path := g.path(dirRejected, "damaged-journal-"+keyOf(s.origin())+".txt")
				err = once(path, func(temporary string) error { return os.Link(g.outbox.path(fileJournal), temporary) })
			}
		case s.waiting(l):
			keep(l.entry, l.body)
		}
		if err != nil {
			return err
		}
	}

	return nil
}
