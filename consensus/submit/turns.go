package submit

import (
	"slices"
	"sync"
	"time"
)

// Analyses share a few cores by deficit round robin: first among accounts, and then among the keys of an account.
// A long analysis pauses after each time slice, so it delays others by one slice, whatever it costs in all.
const (
	timeSlice = 500 * time.Microsecond
	// turnCostMin lets the turns rotate under a simulated clock too.
	turnCostMin = 20 * time.Microsecond
	// pausedMax limits the paused analyses of an account, because each holds memory.
	pausedMax = 8
)

// payer is who is charged for an analysis.
type payer struct {
	account string
	member  string // usually the sender's key
}

// turns hands out the cores for analyses. It is safe for concurrent use.
type turns struct {
	mu       sync.Mutex
	free     int // cores
	accounts lane
}

// lane has the turns of all accounts, of one account, or of one of its read replicas. It exists while it has any.
type lane struct {
	turns  int           // waiting or running
	credit time.Duration // left in this round

	byName map[string]*lane
	ring   []*lane // those of byName that have a waiting turn; the first one is being served

	waiting []*turn // of a read replica, in order
	paused  []*turn // of an account, oldest first
}

// turn is the right to use a core for consecutive analyses of one payer.
type turn struct {
	of              *turns
	payer           payer
	account, member *lane
	granted         chan struct{}
	since           time.Time // start of the running slice
}

// begin waits for a core. The caller must call [turn.end].
func (ts *turns) begin(by payer) *turn {
	next := &turn{of: ts, payer: by, granted: make(chan struct{}, 1)}

	ts.mu.Lock()
	next.account = ts.accounts.join(by.account)
	next.member = next.account.join(by.member)
	next.enqueue(false)
	ts.grant()
	ts.mu.Unlock()

	next.await()
	return next
}

func (t *turn) await() {
	<-t.granted
	t.since = time.Now()
}

// yield pauses the analysis if its time slice is over and somebody else is due.
func (t *turn) yield() (sliceEnded bool) {
	if time.Since(t.since) < timeSlice {
		return false
	}

	t.of.mu.Lock()
	t.release()
	t.enqueue(true)
	t.account.paused = append(t.account.paused, t)
	t.of.grant()
	t.of.mu.Unlock()

	t.await()
	return true
}

func (t *turn) end() {
	t.of.mu.Lock()
	defer t.of.mu.Unlock()

	t.release()
	t.account.leave(t.payer.member)
	t.of.accounts.leave(t.payer.account)
	t.of.grant()
}

// release frees the core, and charges for the time that the turn held it. The caller must hold mu.
func (t *turn) release() {
	used := max(time.Since(t.since), turnCostMin)
	t.account.credit -= used
	t.member.credit -= used
	t.of.free++
}

// enqueue makes the turn wait. A paused one returns to the front, where its lanes were being served. The caller must
// hold mu.
func (t *turn) enqueue(paused bool) {
	if len(t.account.ring) == 0 {
		t.of.accounts.ring = with(t.of.accounts.ring, t.account, paused)
	}
	if len(t.member.waiting) == 0 {
		t.account.ring = with(t.account.ring, t.member, paused)
	}
	t.member.waiting = with(t.member.waiting, t, paused)
}

// grant gives the free cores to the turns that are due. The caller must hold mu.
func (ts *turns) grant() {
	for ts.free > 0 && len(ts.accounts.ring) > 0 {
		account := ts.accounts.due()
		next := account.nextTurn()

		account.paused = without(account.paused, next)
		next.member.waiting = without(next.member.waiting, next)
		if len(next.member.waiting) == 0 {
			account.ring = without(account.ring, next.member)
		}
		if len(account.ring) == 0 {
			ts.accounts.ring = without(ts.accounts.ring, account)
		}

		ts.free--
		next.granted <- struct{}{}
	}
}

// nextTurn returns the turn of an account that is due.
func (l *lane) nextTurn() *turn {
	if len(l.paused) >= pausedMax {
		return l.paused[0]
	}
	return l.due().waiting[0]
}

// due returns the first lane in the ring that has credit. Each one before it gets a slice, and goes to the end.
func (l *lane) due() *lane {
	for l.ring[0].credit <= 0 {
		l.ring[0].credit += timeSlice
		l.ring = append(l.ring[1:], l.ring[0])
	}
	return l.ring[0]
}

func (l *lane) join(name string) *lane {
	if l.byName == nil {
		l.byName = make(map[string]*lane)
	}
	if l.byName[name] == nil {
		l.byName[name] = &lane{credit: timeSlice}
	}

	l.byName[name].turns++
	return l.byName[name]
}

func (l *lane) leave(name string) {
	l.byName[name].turns--
	if l.byName[name].turns == 0 {
		delete(l.byName, name)
	}
}

func with[T any](list []T, element T, first bool) []T {
	if first {
		return slices.Insert(list, 0, element)
	}
	return append(list, element)
}

func without[T comparable](list []T, element T) []T {
	if at := slices.Index(list, element); at >= 0 {
		return slices.Delete(list, at, at+1)
	}
	return list
}
