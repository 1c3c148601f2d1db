package govern

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func endOfTurn(_ *turn, i *OutboxItem) bool {
	i.Kind, i.Agent, i.Steps = itemStop, "ada-laptop.a", []Step{closing(nil)}
	return true
}

// fill adds items with one write.
func fill(t testing.TB, h *Governor, count int) {
	t.Helper()
	err := h.outbox.write(t.Context(), func(b *backlog) (text []byte, _ error) {
		for n := range uint64(count) {
			text = appendLine(text, entry{Item: &OutboxItem{Version: itemVersion, Seq: b.Seq + n + 1, Session: "other", Turn: turn{CLI: "other"}}}, []byte("[]"))
		}
		return text, nil
	})
	succeed(t, err)
}

// reopen returns what another process knows of a home.
func reopen(t testing.TB, h *Governor) *Governor {
	t.Helper()
	g, err := Open(h.Dir)
	succeed(t, err)
	return g
}

func numbers(t testing.TB, h *Governor) (all []uint64) {
	t.Helper()
	succeed(t, h.each(func(i *OutboxItem) error { all = append(all, i.Seq); return nil }))
	return all
}

func journalOf(t testing.TB, h *Governor) []byte {
	t.Helper()
	text, err := os.ReadFile(h.outbox.path(fileJournal))
	succeed(t, err)
	return text
}

// finishUpTo says in the journal that the items of a session are submitted.
func finishUpTo(t testing.TB, h *Governor, session string, seq uint64, items int) {
	t.Helper()
	err := h.outbox.write(t.Context(), func(*backlog) ([]byte, error) {
		return appendLine(nil, entry{Progress: &progress{Session: session, position: position{Done: seq}, Items: items}}, []byte("{}")), nil
	})
	succeed(t, err)
}

// A killed process, a full disk or a crash can end the journal at any byte of its last line.
func TestTornTail(t *testing.T) {
	h := newHome(t)
	fill(t, h, 2)
	whole := journalOf(t, h)
	first := bytes.IndexByte(whole, '\n') + 1
	for size := first; size < len(whole); size++ {
		succeed(t, os.WriteFile(h.outbox.path(fileJournal), whole[:size], fileMode))
		fill(t, h, 1)
		g := &Governor{outbox: newJournal(h.Dir)}
		if got := numbers(t, g); !slices.Equal(got, []uint64{1, 2}) || g.outbox.backlog.Damaged || waiting(t, h) != 2 {
			t.Fatalf("cut at %d of %d bytes: items %v, damaged: %v; want the first and the new one",
				size, len(whole), got, g.outbox.backlog.Damaged)
		}
	}
}

// A damaged line costs only itself, whether or not a process has counted it before.
func TestDamagedLine(t *testing.T) {
	for _, counted := range []bool{true, false} {
		h := newHome(t)
		fill(t, h, 3)
		waiting(t, h)
		succeed(t, os.WriteFile(h.outbox.path(fileJournal), bytes.Replace(journalOf(t, h), []byte(`"seq":2`), []byte(`"seq":7`), 1), fileMode))
		if !counted {
			h = reopen(t, h)
		}

		d := h.newSubmitter(true)
		_, _, _, err := d.gather()
		d.region.Close()
		succeed(t, err, d.compactIf(t.Context(), (*backlog).wasteful))
		if got, kept := numbers(t, h), h.glob(dirRejected, "*"); !slices.Equal(got, []uint64{1, 3}) || waiting(t, h) != 2 || len(kept) != 1 {
			t.Errorf("counted %v: items %v, a count of %d, and the files %q; want 1 and 3, and one file",
				counted, got, waiting(t, h), kept)
		}
	}
}

// Hooks wait during a compaction, so it must not sync a file for each of many damaged lines.
func TestManyDamagedLines(t *testing.T) {
	h := newHome(t)
	var text []byte
	for n := range 10 * damagedMax {
		text = fmt.Appendln(text, "garbage", n)
	}

	succeed(t, os.WriteFile(h.outbox.path(fileJournal), text, fileMode))
	fill(t, h, 1)
	succeed(t, h.compact(t.Context()))
	if all, whole := h.glob(dirRejected, "*"), h.glob(dirRejected, "damaged-journal-*"); len(all) != damagedMax+1 || len(whole) != 1 || waiting(t, h) != 1 {
		t.Errorf("%d items and the files %q, want one item, %d lines and the whole journal",
			waiting(t, h), all, damagedMax)
	}
}

// Neither a service nor a new process may read the waiting items for a call.
func TestCallsDoNotReadTheBacklog(t *testing.T) {
	h := newHome(t)
	fill(t, h, OutboxItemsMax-100)
	setPause(t, h, pause{Agent: "", Until: time.Now().Add(pauseMax), Problem: "away"})
	waiting(t, reopen(t, h)) // the first new process reads all, and writes the summary
	waiting(t, h)
	for name, g := range map[string]*Governor{"a service": h, "a new process": reopen(t, h)} {
		before := g.outbox.scanned.Load()
		c := eventFor(t, bashBefore("s", name, "make"))
		if d := g.Before(t.Context(), c); d.Warning != "" {
			t.Fatal(d.Warning)
		}
		succeed(t, g.After(t.Context(), c, Result{}), g.End(t.Context(), Session{Agent: c.Agent, ID: "s"}))
		if read := g.outbox.scanned.Load() - before; read == 0 || read > summaryAfter {
			t.Errorf("%s read %d of %d bytes for a call", name, read, len(journalOf(t, h)))
		}
	}
}

// After a crash of the machine, the summary may know lines that the journal has lost.
func TestSummaryAheadOfTheJournal(t *testing.T) {
	h := newHome(t)
	fill(t, h, 1000)
	waiting(t, reopen(t, h))
	summary, err := os.ReadFile(h.outbox.path(fileSummary))
	succeed(t, err)
	text := journalOf(t, h)
	succeed(t, os.Truncate(h.outbox.path(fileJournal), int64(bytes.LastIndexByte(text[:len(text)-1], '\n')+1)))
	for range 2 { // the journal grows past the summary's end
		succeed(t, h.put(t.Context(), "s", endOfTurn))
	}

	succeed(t, os.WriteFile(h.outbox.path(fileSummary), summary, fileMode))
	if g := reopen(t, h); waiting(t, g) != 1001 || g.outbox.backlog.Damaged {
		t.Errorf("%d items wait, want 1001 and no damage", waiting(t, g))
	}
}

// Compaction keeps the numbers of items and of turns, and deletes the texts of finished items.
func TestCompaction(t *testing.T) {
	h := newHome(t)
	err := h.outbox.write(t.Context(), func(*backlog) (text []byte, _ error) {
		for n := range uint64(idleKept + 2) {
			cli := fmt.Sprint("s", n)
			text = appendLine(text, entry{Item: &OutboxItem{Seq: n + 1, Session: cli, Turn: turn{CLI: cli, Number: 7}}}, []byte(`"a text"`))
			text = appendLine(text, entry{Progress: &progress{Session: cli, position: position{Done: n + 1}, Items: 1}}, []byte("{}"))
		}
		return text, nil
	})

	succeed(t, err)
	other := reopen(t, h)
	waiting(t, other)
	flush(t, h)
	waiting(t, h)
	if bytes.Contains(journalOf(t, h), []byte("a text")) || len(h.outbox.backlog.Turns) != idleKept || len(h.outbox.backlog.Queues) != idleKept {
		t.Errorf("the journal keeps a text, or %d turns and %d sessions",
			len(h.outbox.backlog.Turns), len(h.outbox.backlog.Queues))
	}

	for n, cli := range []string{"s0", "s9"} { // in a file, and in the journal
		succeed(t, other.put(t.Context(), cli, func(turn *turn, i *OutboxItem) bool {
			if want := uint64(idleKept + 3 + n); turn.Number != 7 || i.Seq != want {
				t.Errorf("%s continues with turn %d and item %d, want 7 and %d", cli, turn.Number, i.Seq, want)
			}
			return endOfTurn(turn, i)
		}))
	}
}

func TestWhenToCompact(t *testing.T) {
	for _, c := range []struct {
		live, finished int64
		want           bool
	}{
		{0, compactAfter, false},
		{0, compactAfter + 1, true},
		{2 * compactAfter, 2 * compactAfter, false},
		{2 * compactAfter, 2*compactAfter + 1, true},
	} {
		if b := (backlog{End: c.live + c.finished, Bytes: c.live}); b.wasteful() != c.want {
			t.Errorf("%d bytes wait and %d are finished: compact is %v", c.live, c.finished, !c.want)
		}
	}
}

// Several processes append while one compacts. Each item must be there once, in the order of its number.
func TestAppendWhileCompacting(t *testing.T) {
	h := newHome(t)
	fill(t, h, 5)
	finishUpTo(t, h, "other", 5, 5)
	const processes, goroutines, each = 3, 3, 5
	var wg sync.WaitGroup
	for range processes {
		g := reopen(t, h)
		for n := range goroutines {
			wg.Go(func() {
				for range each {
					if err := g.put(t.Context(), fmt.Sprint("s", n), endOfTurn); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}

	for range each {
		if err := h.compact(t.Context()); err != nil {
			t.Error(err)
		}
	}

	wg.Wait()
	got := numbers(t, h)
	for n, seq := range got {
		if seq != uint64(n+6) {
			t.Fatalf("the items are %v", got)
		}
	}

	if want := processes * goroutines * each; len(got) != want || waiting(t, h) != want {
		t.Errorf("%d items and a count of %d, want %d", len(got), waiting(t, h), want)
	}
}

// Writes share a sync, and its failure too.
func TestSyncInGroups(t *testing.T) {
	h := newHome(t)
	j := h.outbox
	away := func() { succeed(t, os.Rename(j.path(""), h.path("away"))) } // then every sync fails
	back := func() { succeed(t, os.Rename(h.path("away"), j.path(""))) }
	fill(t, h, 1)
	fill(t, h, 1)
	succeed(t, j.sync(1))
	away()
	if err := j.sync(2); err != nil {
		t.Errorf("the second write needed a sync of its own: %v", err)
	}

	back()
	fill(t, h, 1)
	fill(t, h, 1)
	away()
	third := j.sync(3)
	back()
	if fourth := j.sync(4); third == nil || fourth == nil {
		t.Errorf("a failed sync gave its writes %v and %v, want errors", third, fourth)
	}
	succeed(t, h.put(t.Context(), "s", endOfTurn))
}

// A denial is answered only after its sync.
func TestDenialIsSynced(t *testing.T) {
	h := newHome(t)
	h.outbox.served.Store(true) // so that no submitter syncs
	h.Before(t.Context(), eventFor(t, bashBefore("s", "t", deniedCommand)))
	if j := h.outbox; waiting(t, h) != 1 || j.synced != j.written.Load() || len(j.wake) != 1 {
		t.Errorf("%d records, %d of %d writes are synced, %d signals for the submitter",
			waiting(t, h), j.synced, j.written.Load(), len(j.wake))
	}
}

func TestLimitsOfLines(t *testing.T) {
	h := newHome(t)
	err := h.put(t.Context(), "s", func(_ *turn, i *OutboxItem) bool {
		i.Tool = strings.Repeat("x", itemBytesMax)
		return true
	})
	if err == nil || waiting(t, h) != 0 {
		t.Errorf("a record that is too long: %v", err)
	}

	succeed(t, os.WriteFile(h.outbox.path(fileJournal), appendLine(nil, entry{Item: &OutboxItem{Seq: 1}}, make([]byte, 2*lineBytesMax)), fileMode))
	if waiting(t, h) != 0 || !h.outbox.backlog.Damaged {
		t.Error("a line that is too long was read")
	}

	succeed(t, os.Remove(h.outbox.path(fileJournal)), os.Symlink(h.path(FileConfig), h.outbox.path(fileJournal)))
	if err := h.room(); err == nil || errors.Is(err, errFull) {
		t.Errorf("a link instead of the journal: %v", err)
	}
}
