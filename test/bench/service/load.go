package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/test/kit/proc"
)

const (
	behindMax = 256                   // calls that a sustained load lets wait in the outbox
	pollEvery = 25 * time.Millisecond // between two looks at the ledger
	quietTime = 20 * pollEvery        // without a new entry, before the outbox is looked at; that starts a process
	patience  = time.Minute
)

// load is a number of sessions. Each makes its next call when the previous one is answered.
type load struct {
	sessions int
	send     func(ctx context.Context, event []byte) (answer []byte, err error)
	pause    time.Duration // after each call

	calls int // of all sessions together; 0 for a sustained load

	duration       time.Duration // of a sustained load
	entriesPerCall int64         // to tell from the ledger how many of its calls are recorded
}

// phase is the result of a load.
type phase struct {
	calls              int64
	answered, recorded time.Duration   // until the last call was
	waits              []time.Duration // for each decision, sorted
	micros             float64         // processor time of the service
	usage                              // what the calls added
}

// cpuMillis returns the service's CPU time per call.
func (p *phase) cpuMillis() float64 { return p.micros / 1000 / float64(p.calls) }

func (p *phase) waitMillis(percent int) float64 {
	return p.waits[(len(p.waits)*percent+99)/100-1].Seconds() * 1000
}

// running is a load in progress.
type running struct {
	load
	service *service
	began   time.Time
	begun   atomic.Int64 // calls
	entries atomic.Int64 // that the load has added to the ledger

	mu    sync.Mutex
	waits []time.Duration
}

// measure runs a load, and waits until the outbox is empty.
func (s *service) measure(ctx context.Context, l load) (p phase, err error) {
	before, err1 := s.usage(ctx)
	results, err2 := s.results(ctx)
	micros, err3 := proc.CPUMicros(s.pid)
	if err := errors.Join(err1, err2, err3); err != nil {
		return p, err
	}

	current := &running{load: l, service: s, began: time.Now()}
	var sent atomic.Bool
	all, during := errgroup.WithContext(ctx)
	all.Go(func() error {
		defer sent.Store(true)
		sessions, ctx := errgroup.WithContext(during)
		for range l.sessions {
			sessions.Go(func() error { return current.session(ctx) })
		}
		err := sessions.Wait()
		p.answered = time.Since(current.began)
		return err
	})

	all.Go(func() (err error) {
		p.recorded, err = current.watch(during, before, &sent)
		return err
	})
	if err := all.Wait(); err != nil {
		return p, err
	}

	p.micros, err1 = proc.CPUMicros(s.pid)
	after, err2 := s.usage(ctx)
	now, err3 := s.results(ctx)
	if err := errors.Join(err1, err2, err3); err != nil {
		return p, err
	}

	slices.Sort(current.waits)
	p.calls = int64(len(current.waits))
	p.waits = current.waits
	p.micros -= micros
	p.usage = usage{entries: after.entries - before.entries, bytes: after.bytes - before.bytes}
	if now-results != p.calls || p.calls == 0 || p.bytes <= 0 {
		return p, fmt.Errorf("%d calls were answered, and the ledger has %d results in %d bytes of today's quota",
			p.calls, now-results, p.bytes)
	}
	return p, nil
}

// watch follows the ledger until all calls are sent and the outbox is empty. It returns when the ledger grew last.
func (r *running) watch(ctx context.Context, before usage, sent *atomic.Bool) (grew time.Duration, err error) {
	for empty := false; ; {
		u, err := r.service.usage(ctx)
		if err != nil {
			return 0, err
		}
		if added := u.entries - before.entries; r.entries.Swap(added) != added {
			grew = time.Since(r.began)
		}

		switch quiet := time.Since(r.began) - grew; {
		case empty:
			return grew, nil
		case quiet > patience:
			return 0, fmt.Errorf("the ledger has not grown for %v; the service's log says:\n%s",
				patience, r.service.log())
		case quiet > quietTime && sent.Load():
			empty, err = r.service.outboxEmpty(ctx)
		}

		if err := errors.Join(err, periodic.Sleep(ctx, pollEvery)); err != nil {
			return 0, err
		}
	}
}

// more reports whether a session may make another call. Under a sustained load it waits until the ledger has nearly
// caught up.
func (r *running) more(ctx context.Context) bool {
	n := r.begun.Add(1)
	if r.calls > 0 {
		return n <= int64(r.calls)
	}
	for n-r.entries.Load()/r.entriesPerCall > behindMax+int64(r.sessions) && time.Since(r.began) < r.duration {
		if periodic.Sleep(ctx, pollEvery/5) != nil {
			return false
		}
	}
	return time.Since(r.began) < r.duration
}

// session makes calls in a new session, and starts another one whenever the budget is used up.
func (r *running) session(ctx context.Context) error {
	var id string
	for n := 0; r.more(ctx); n++ {
		if int64(n)%budget.DefaultTier.Calls() == 0 {
			id = rand.Text()
		}

		for _, name := range []string{"PreToolUse", "PostToolUse"} {
			e := event(r.service.home, name, id, n)
			from := time.Now()
			answer, err := r.send(ctx, e)
			if err != nil || strings.TrimSpace(string(answer)) != "{}" {
				return errors.Join(fmt.Errorf("%s of call %d was answered %q, want {}", name, n, answer), err)
			}
			if name == "PreToolUse" {
				r.mu.Lock()
				r.waits = append(r.waits, time.Since(from))
				r.mu.Unlock()
			}
		}
		if err := periodic.Sleep(ctx, r.pause); err != nil {
			return err
		}
	}

	return ctx.Err()
}

// event returns an event of call n of a session. The calls run a command, read a file and edit it, in turn.
func event(home, name, session string, n int) []byte {
	project := home + "/project"
	file := fmt.Sprintf("%s/part%d.go", project, n)
	tool := "Bash"
	input := fmt.Sprintf(`{"command":"go test ./part%d && git status","description":"Run the tests"}`, n)
	switch n % 3 {
	case 1:
		tool = "Read"
		input = fmt.Sprintf(`{"file_path":%q}`, file)
	case 2:
		tool = "Edit"
		input = fmt.Sprintf(`{"file_path":%q,"old_string":"return nil","new_string":"return err"}`, file)
	}

	result := ""
	if name == "PostToolUse" {
		result = fmt.Sprintf(`,"tool_response":{"stdout":%q}`, strings.Repeat("a line that the tool printed\n", 20))
	}

	return fmt.Appendf(nil, `{"session_id":%q,"transcript_path":%q,"cwd":%q,"permission_mode":"default",`+
		`"hook_event_name":%q,"tool_name":%q,"tool_use_id":"toolu_%s_%d","tool_input":%s%s}`,
		session, home+"/transcript.jsonl", project, name, tool, session, n, input, result)
}
