package govern

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/durable"
)

// A note is the file that keeps a [runningCall] until its result arrives. It is written without sync, because a
// decision must be fast. It survives a crash of the process. If the machine crashes between a call and its result, the
// note may be lost.

// OwnCalls is for a process that alone can report the results of its calls. It holds a file lock, which its notes name.
// If it is killed, the service or the next such process records those calls. Call OwnCalls before the first call, and
// close the file after the last End.
func (g *Governor) OwnCalls(ctx context.Context) (*os.File, error) {
	g.endAbandoned(ctx)
	g.owner = "owner-" + newLogID() + ".lock"
	l, err := acquire(ctx, g.path(g.owner+".new"), 0) // under its final name, endAbandoned could delete it before it is locked
	if err != nil {
		return nil, err
	}
	if err := os.Rename(l.Name(), g.path(g.owner)); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// endAbandoned records the calls whose owner has ended. After an error, the owner's file stays, so the next attempt
// finds them again.
func (g *Governor) endAbandoned(ctx context.Context) {
	for _, owner := range g.glob("owner-*.lock") {
		l, err := acquire(ctx, owner, 0)
		if err != nil {
			continue // it runs
		}

		for _, path := range g.glob(dirPending, "*", "*.json") {
			var n runningCall
			if found, _ := readIfWhole(path, &n); found && n.Owner == filepath.Base(owner) {
				s := Session{owner: n.Owner}
				s.Agent, _ = n.Data.Meta["cli"].(string)
				s.ID, _ = n.Data.Meta["cli_session"].(string)
				err = errors.Join(err, g.End(ctx, s))
			}
		}

		if err == nil {
			_ = os.Remove(owner)
		}
		_ = l.Close()
	}
}

const (
	overdueAfter = 30 * time.Minute   // few calls run longer
	overdueKept  = 7 * 24 * time.Hour // then no result is expected any more
)

// recordOverdue records the calls whose result has not come for long. If an agent CLI is killed, for example by its own
// call, it reports neither the result nor the end of its turn. After an error, the next attempt finds the call again.
func (g *Governor) recordOverdue(ctx context.Context, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, recordWithin)
	defer cancel()

	for _, path := range g.glob(dirPending, "*", "*.json") {
		info, err := os.Lstat(path)
		if err != nil || strings.HasPrefix(info.Name(), modelNote) {
			continue
		}
		if age := now.Sub(info.ModTime()).Abs(); age > overdueAfter {
			_ = g.recordWithoutResult(ctx, path, age)
		}
	}
}

// recordWithoutResult records the call of a note. The note stays, so that a late result is recorded with its approval.
func (g *Governor) recordWithoutResult(ctx context.Context, path string, age time.Duration) error {
	resolving, err := acquire(ctx, g.path(lockResolve), lockPoll)
	if err != nil {
		return err
	}
	defer resolving.Close()

	var note runningCall
	if found, err := readIfWhole(path, &note); !found || note.Data.Meta == nil {
		return err
	}

	// A call with a signed approval got its entry before it ran.
	if note.Overdue || note.Session != "" {
		if age > overdueKept {
			return durable.RemoveIfExists(path)
		}
		return nil
	}

	cli, _ := note.Data.Meta["cli_session"].(string)
	answers, err := g.lockAnswers(ctx, cli, note.Call)
	if err != nil {
		return err
	}
	defer answers.unlock()

	// The result may have arrived in the meantime.
	calls, err := g.pending(cli)
	at := slices.IndexFunc(calls, func(p pendingCall) bool { return p.Record == note.Record })
	if at < 0 {
		return err
	}

	step := calls[at].unresolved(ResultUnknown, "no result of a tool call was reported for a long time")
	result := &LogLine{ID: note.Record, Result: ResultUnknown}
	if err := g.putCall(ctx, cli, &note, "", result, func(*turn) []Step { return []Step{step} }); err != nil {
		return err
	}

	note.Overdue = true
	return writeJSON(path, &note, false)
}

func (g *Governor) pendingPath(cli, call string) string {
	return filepath.Join(g.path(dirPending, keyOf(cli)), call+".json")
}

// noteName returns the name of a call's note. Each attempt has its own.
func noteName(c *Call, n *runningCall) string { return notePrefix(c) + n.Record }

// notePrefix is equal for the calls with one id. If there is no id, it is equal for the calls with one input.
func notePrefix(c *Call) string {
	if c.ID == "" {
		return keyOf("is:"+c.Tool+"\x00"+string(c.Input.AppendCanonical(nil))) + "-"
	}
	return keyOf("id:"+c.ID) + "-"
}

// isOf reports whether an agent has asked about the call through a process; see [Governor.OwnCalls].
func (n *runningCall) isOf(agentID, owner string) bool { return n.Agent == agentID && n.Owner == owner }

func (g *Governor) putPending(c *Call, n *runningCall) error {
	return g.putNote(c.Session, noteName(c, n), n)
}

func (g *Governor) putNote(cli, name string, n *runningCall) error {
	path := g.pendingPath(cli, name)
	for range 3 { // the end of a turn may delete the folder at any time
		err := os.MkdirAll(filepath.Dir(path), dirMode)
		if err == nil {
			err = writeJSON(path, n, false)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return fmt.Errorf("note a call: %s was deleted", filepath.Dir(path))
}

// findPending returns the note of the call whose result is reported, or nil.
//
// Another hook may have changed the input, or the report may not have it. If no note has the input, findPending returns
// the newest one with the call's id. Without an id, it returns the only pending call of the tool.
func (g *Governor) findPending(c *Call) (*pendingCall, error) {
	all, err := g.notes(c.Session, notePrefix(c), nil)
	if err != nil {
		return nil, err
	}
	if len(all) > 0 {
		return g.bestNote(c, all), nil
	}
	if c.ID != "" {
		return nil, nil //nolint:nilnil // the caller records a call without a note
	}

	all, err = g.pending(c.Session)
	all = slices.DeleteFunc(all, func(p pendingCall) bool { return p.Tool != c.Tool })
	if err != nil || len(all) != 1 {
		return nil, err
	}
	return &all[0], nil
}

// bestNote chooses the note for a result among several, which are sorted by age. It prefers the newest one with the
// same input, and among those one that the same agent and process have made.
func (g *Governor) bestNote(c *Call, notes []pendingCall) *pendingCall {
	input := g.inputDigest(c)
	agentID := g.AgentID(c.Agent)

	var sameInput *pendingCall
	for i := range slices.Backward(notes) {
		note := &notes[i]
		if note.Input != input {
			continue
		}
		if note.isOf(agentID, g.owner) {
			return note
		}
		sameInput = cmp.Or(sameInput, note)
	}
	return cmp.Or(sameInput, &notes[len(notes)-1])
}

// findUnrecorded is [Governor.findPending] for a result that was reported before, for the call with the given log
// record. It returns a note only if the first report failed, or if there was a new attempt since.
func (g *Governor) findUnrecorded(c *Call, record string) (*pendingCall, error) {
	all, err := g.pending(c.Session)
	input := g.inputDigest(c)
	for i, p := range all {
		if strings.HasPrefix(p.key, notePrefix(c)) && (p.Record == record || p.Input == input || c.Event == EventGateway) {
			return &all[i], nil
		}
	}
	return nil, err
}

func (g *Governor) forgetPending(cli, call string) error {
	return durable.RemoveIfExists(g.pendingPath(cli, call))
}

// pendingCall is a call without a reported result.
type pendingCall struct {
	runningCall
	key string
}

// pending returns the calls of a CLI session that have no result and are not in the outbox, oldest first. It reads the
// outbox first, because a note is deleted before its item.
func (g *Governor) pending(cli string) ([]pendingCall, error) { return g.pendingWith(cli, "") }

// pendingWith is like pending, for the notes whose names have a prefix. Only [modelNote] selects model calls.
func (g *Governor) pendingWith(cli, prefix string) ([]pendingCall, error) {
	if len(g.glob(dirPending, keyOf(cli), prefix+"*.json")) == 0 {
		return nil, nil // the usual case, in which the outbox need not be read
	}

	inOutbox := map[string]bool{}
	err := g.each(func(i *OutboxItem) error {
		if i.Turn.CLI == cli {
			inOutbox[i.Pending] = true
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return g.notes(cli, prefix, inOutbox)
}

// notes returns the notes of a session whose names have a prefix and are not in skip, oldest first.
func (g *Governor) notes(cli, prefix string, skip map[string]bool) ([]pendingCall, error) {
	var calls []pendingCall
	for _, path := range g.glob(dirPending, keyOf(cli), prefix+"*.json") {
		p := pendingCall{key: strings.TrimSuffix(filepath.Base(path), ".json")}
		if skip[p.key] || strings.HasPrefix(p.key, modelNote) && prefix != modelNote {
			continue
		}

		found, err := readIfWhole(path, &p.runningCall)
		if err == nil && !found { // the result has arrived meanwhile, or the file was lost in a crash
			err = g.forgetPending(cli, p.key)
		}
		if err != nil {
			return nil, err
		}
		if found {
			calls = append(calls, p)
		}
	}

	slices.SortStableFunc(calls, func(a, b pendingCall) int { return strings.Compare(a.At, b.At) })
	return calls, nil
}
