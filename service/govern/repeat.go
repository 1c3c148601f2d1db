package govern

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
)

// A door may ask twice about one call, for example after it lost the answer. The files in dirAnswers say which calls
// are recorded already. An agent may find a way to write them, so they never decide: a repeat is judged again, and is
// not recorded if it gets the same answer.
//
// The session and the id of a call choose one of 256 files, which is also the call's lock. Each line has a key, the id
// of a log record and an answer. The line is written before the call is recorded, and confirmed afterward. If a process
// is killed in between, a repeat looks for the record. The files are not synced, so after a crash of the machine a
// repeat may be recorded again.

// answersBytesMax is the size at which a file loses its older half. The other half has about 150 calls, so the newest
// 20,000 are known.
const answersBytesMax = 32 << 10

// answers is a locked file of dirAnswers. For a call without an id it is nil, and knows nothing.
type answers struct {
	file *os.File
	text []byte
}

// answer is what was said about a call.
type answer struct {
	record string // id in the log; "" if the call is new
	said   string // without spaces
}

// unconfirmed follows what was said until the call is recorded. It is one byte.
const unconfirmed = "?"

// lockAnswers waits until nobody else handles a call with this id. The caller must call unlock.
func (g *Governor) lockAnswers(ctx context.Context, session, id string) (*answers, error) {
	if id == "" {
		return nil, nil //nolint:nilnil // see the type
	}

	f, err := acquire(ctx, g.answersPath(session, id), lockPoll)
	if err != nil {
		return nil, err
	}

	a := &answers{file: f}
	info, err := f.Stat()
	if err == nil {
		a.text = make([]byte, min(info.Size(), answersBytesMax))
		_, err = f.ReadAt(a.text, 0)
	}
	if err != nil {
		a.unlock()
		return nil, fmt.Errorf("read the earlier answers: %w", err)
	}
	return a, nil
}

func (g *Governor) answersPath(session, id string) string {
	return g.path(dirAnswers, keyOf(session + "\x00" + id)[:2])
}

func (a *answers) unlock() {
	if a != nil {
		_ = a.file.Close() // see [answers.add]
	}
}

// repeatKey returns a digest that is equal for a message and its repeats. It ignores the agent, which two doors may
// name differently.
func (g *Governor) repeatKey(c *Call, more ...string) string {
	return g.keyed("repeat", string(c.Input.AppendCanonical(marshal(append(more, c.Session, c.ID, c.Tool)))))[:32]
}

// resultKey is the key of a call's result. It ignores the folder, which the call may have changed.
func (g *Governor) resultKey(c *Call) string { return g.repeatKey(c) }

// find returns the newest answer with a key.
func (a *answers) find(key string) (found answer) {
	if a == nil {
		return found
	}
	if at := bytes.LastIndex(a.text, []byte(key+" ")); at >= 0 {
		line, _, _ := bytes.Cut(a.text[at+len(key)+1:], []byte("\n"))
		found.record, found.said, _ = strings.Cut(string(line), " ")
	}
	return found
}

// add stores an answer. It ignores errors: at worst, a repeat is recorded again.
func (a *answers) add(key string, n answer) {
	if a == nil {
		return
	}

	from := len(a.text)
	a.text = fmt.Appendf(a.text, "%s %s %s\n", key, n.record, n.said)
	if len(a.text) > answersBytesMax {
		from = 0
		a.text = a.text[answersBytesMax/2:]
		_ = a.file.Truncate(int64(len(a.text)))
	}

	_, _ = a.file.WriteAt(a.text[from:], int64(from))
}

// confirm removes the mark [unconfirmed] from the answer that was added last.
func (a *answers) confirm() {
	if a != nil {
		_, _ = a.file.WriteAt([]byte{'\n'}, int64(len(a.text)-len(unconfirmed+"\n"))) // see [answers.add]
	}
}

// denialStored reports whether the journal has the item of a log record, and syncs it if so. The item may be submitted
// already.
func (g *Governor) denialStored(record string) (bool, error) {
	s, err := g.outbox.view()
	if err != nil {
		return false, err
	}
	defer s.file.Close()

	for l, err := range g.outbox.lines(s.file, 0, s.End) {
		if err != nil {
			return false, err
		}
		if l.Item != nil && l.Item.Record == record && l.Item.Kind == itemDenied {
			return true, g.outbox.sync(g.outbox.written.Add(1))
		}
	}

	return false, nil
}

// approvedMax is how many running calls with a signed approval a Governor remembers.
const approvedMax = 1000

// approvedCalls has the calls that have used a signed approval and have no result yet. A repeat of one is allowed
// without using the approval again. That is a decision, so it must come from memory and not from a file.
type approvedCalls struct {
	mu    sync.Mutex
	calls []approvedCall
}

type approvedCall struct {
	agent, session, id string
	digest             string // see [Governor.callID]
	note               string // path
}

func (a *approvedCalls) add(c approvedCall) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = append(a.calls[max(len(a.calls)+1-approvedMax, 0):], c)
}

// runs reports whether a call has used its approval and still runs. If its note is gone, another process has recorded
// the result.
func (a *approvedCalls) runs(c *Call, digest string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return c.ID != "" && c.mayRepeat() && slices.ContainsFunc(a.calls, func(r approvedCall) bool {
		return r == approvedCall{c.Agent, c.Session, c.ID, digest, r.note} && !missing(r.note)
	})
}

// forget forgets a call, or all calls of a session if id is "".
func (a *approvedCalls) forget(session, id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = slices.DeleteFunc(a.calls, func(r approvedCall) bool {
		return r.session == session && (id == "" || r.id == id)
	})
}
