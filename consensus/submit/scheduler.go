package submit

import (
	"slices"
	"sync"
	"time"
)

// Analyses share a few cores by deficit round robin: first among accounts, and then among the subaccounts of an
// account. A long analysis pauses after each time slice, so it delays others by at most one slice, whatever its total
// cost (docs/design/reasons.md#the-leader-analyzes-the-input).
const (
	timeSlice = 500 * time.Microsecond
	// turnCostMin is the minimum charge for using a core. Without it, turns would not rotate under a simulated clock.
	turnCostMin = 20 * time.Microsecond
	// pausedMax limits the paused analyses of an account, because each holds memory.
	pausedMax = 8
)

// payer identifies whose CPU share an analysis uses.
type payer struct {
	account    string
	subaccount string // usually the sender's key
}

// scheduler assigns cores to analyses by deficit round robin. It is safe for concurrent use.
type scheduler struct {
	mu        sync.Mutex // guards the fields below, and all lanes
	freeCores int
	accounts  lane // the root lane
}

// lane is a node in the scheduler's tree: the root, an account, or a subaccount. An account or subaccount exists while
// it has turns.
type lane struct {
	turnCount int           // waiting or running
	credit    time.Duration // CPU time left in this round; the deficit counter

	children map[string]*lane
	ring     []*lane // the children that have a waiting turn; the first is being served

	waiting []*turn // of a subaccount, in order
	paused  []*turn // of an account: turns that have yielded, oldest first
}

// turn is the right to use a core for consecutive analyses of one payer.
type turn struct {
	scheduler           *scheduler
	payer               payer
	account, subaccount *lane
	granted             chan struct{} // receives when the turn gets a core
	sliceStart          time.Time     // when it last got a core
}

// beginTurn blocks until the payer, the account and subaccount that are charged for analyzing a tool call, gets a CPU
// core. The returned turn is the right to use that core. The caller must call [turn.end].
func (s *scheduler) beginTurn(p payer) *turn {
	next := &turn{scheduler: s, payer: p, granted: make(chan struct{}, 1)}

	s.mu.Lock()
	next.account = s.accounts.joinChild(p.account)
	next.subaccount = next.account.joinChild(p.subaccount)
	next.enqueue(false) // not paused, so it goes to the back
	s.grantCores()
	s.mu.Unlock()

	next.awaitCore()
	return next
}

// awaitCore blocks until the scheduler grants the turn a core, and starts its time slice.
func (t *turn) awaitCore() {
	<-t.granted
	t.sliceStart = time.Now()
}

// yield lets other analyses use the CPU core that this turn holds. It does nothing until the turn's time slice is over.
// It then releases the core, and blocks until the turn gets one again, which is immediately if nobody else is waiting.
// It reports whether the slice was over.
func (t *turn) yield() (sliceEnded bool) {
	if time.Since(t.sliceStart) < timeSlice {
		return false
	}

	t.scheduler.mu.Lock()
	t.releaseCore()
	t.enqueue(true) // paused, so it goes to the front, and continues if it has credit left
	t.account.paused = append(t.account.paused, t)
	t.scheduler.grantCores()
	t.scheduler.mu.Unlock()

	t.awaitCore()
	return true
}

// end passes the CPU core that this turn holds to the next waiting turn. The scheduler forgets the turn's subaccount
// and account if they have no other turns.
func (t *turn) end() {
	t.scheduler.mu.Lock()
	defer t.scheduler.mu.Unlock()

	t.releaseCore()
	t.account.leaveChild(t.payer.subaccount)
	t.scheduler.accounts.leaveChild(t.payer.account)
	t.scheduler.grantCores()
}

// releaseCore frees the CPU core that this turn holds. It deducts the time used from the credit of the turn's account
// and subaccount, their deficit counters in the round robin. The caller must hold scheduler.mu.
func (t *turn) releaseCore() {
	// Without a minimum charge, turns would not rotate under a simulated clock.
	used := max(time.Since(t.sliceStart), turnCostMin)
	t.account.credit -= used
	t.subaccount.credit -= used
	t.scheduler.freeCores++
}

// enqueue makes the turn wait for a CPU core. The scheduler serves a ring of accounts, each with a ring of subaccounts,
// each with a list of waiting turns; enqueue adds the account and subaccount to their rings if they had nothing
// waiting. A turn that paused after its time slice returns to the front, where it was being served. The caller must
// hold scheduler.mu.
func (t *turn) enqueue(paused bool) {
	if len(t.account.ring) == 0 {
		t.scheduler.accounts.ring = pushElement(t.scheduler.accounts.ring, t.account, paused)
	}
	if len(t.subaccount.waiting) == 0 {
		t.account.ring = pushElement(t.account.ring, t.subaccount, paused)
	}
	t.subaccount.waiting = pushElement(t.subaccount.waiting, t, paused)
}

// grantCores gives each free CPU core to the next waiting turn, by deficit round robin: first among accounts, and then
// among the subaccounts of that account. Those with no more waiting turns leave their round-robin rings. The caller
// must hold mu.
func (s *scheduler) grantCores() {
	for s.freeCores > 0 && len(s.accounts.ring) > 0 {
		account := s.accounts.nextLane()
		next := account.nextTurn()

		account.paused = removeElement(account.paused, next)
		next.subaccount.waiting = removeElement(next.subaccount.waiting, next)
		if len(next.subaccount.waiting) == 0 {
			account.ring = removeElement(account.ring, next.subaccount)
		}
		if len(account.ring) == 0 {
			s.accounts.ring = removeElement(s.accounts.ring, account)
		}

		s.freeCores--
		next.granted <- struct{}{}
	}
}

// nextTurn returns the waiting turn of account l that should get the next CPU core: normally the first one of the
// subaccount that is next in the round robin. The caller must hold scheduler.mu.
func (l *lane) nextTurn() *turn {
	// Each paused analysis holds memory, so resume the oldest instead of starting another.
	if len(l.paused) >= pausedMax {
		return l.paused[0]
	}
	return l.nextLane().waiting[0]
}

// nextLane does one step of deficit round robin among the children of l, which are accounts or subaccounts. It returns
// the first child in the ring that has credit, or CPU time, left. Each child before it gains one time slice of credit
// and moves to the back. The ring must not be empty. The caller must hold scheduler.mu.
func (l *lane) nextLane() *lane {
	for l.ring[0].credit <= 0 {
		l.ring[0].credit += timeSlice
		l.ring = append(l.ring[1:], l.ring[0])
	}
	return l.ring[0]
}

// joinChild counts one more waiting or running turn in the named child of l, and returns that lane: the scheduler's
// state for an account or subaccount. A new lane starts with credit for one time slice of CPU. The caller must hold
// scheduler.mu.
func (l *lane) joinChild(name string) *lane {
	if l.children == nil {
		l.children = make(map[string]*lane)
	}
	if l.children[name] == nil {
		l.children[name] = &lane{credit: timeSlice}
	}

	l.children[name].turnCount++
	return l.children[name]
}

// leaveChild counts one turn less in the named child of l, an account or subaccount, and forgets that child after its
// last turn. The caller must hold scheduler.mu.
func (l *lane) leaveChild(name string) {
	l.children[name].turnCount--
	if l.children[name].turnCount == 0 {
		delete(l.children, name)
	}
}

// pushElement adds an element to the front or the back of a list.
func pushElement[T any](list []T, element T, toFront bool) []T {
	if toFront {
		return slices.Insert(list, 0, element)
	}
	return append(list, element)
}

// removeElement removes the first occurrence of an element from a list, if there is one.
func removeElement[T comparable](list []T, element T) []T {
	if at := slices.Index(list, element); at >= 0 {
		return slices.Delete(list, at, at+1)
	}
	return list
}
