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
	account    string
	subaccount string // usually the sender's key
}

// scheduler hands out the cores for analyses. It is safe for concurrent use.
type scheduler struct {
	mu        sync.Mutex
	freeCores int // cores
	accounts  lane
}

// lane has the turns of all accounts, of one account, or of one of its read replicas. It exists while it has any.
type lane struct {
	turnCount int           // waiting or running
	credit    time.Duration // left in this round

	children map[string]*lane
	ring     []*lane // those of children that have a waiting turn; the first one is being served

	waiting []*turn // of a read replica, in order
	paused  []*turn // of an account, oldest first
}

// turn is the right to use a core for consecutive analyses of one payer.
type turn struct {
	scheduler           *scheduler
	payer               payer
	account, subaccount *lane
	granted             chan struct{}
	sliceStart          time.Time // start of the running slice
}

// beginTurn waits for a core. The caller must call [turn.end].
func (s *scheduler) beginTurn(p payer) *turn {
	next := &turn{scheduler: s, payer: p, granted: make(chan struct{}, 1)}

	s.mu.Lock()
	next.account = s.accounts.joinChild(p.account)
	next.subaccount = next.account.joinChild(p.subaccount)
	next.enqueue(false)
	s.grantCores()
	s.mu.Unlock()

	next.awaitCore()
	return next
}

func (t *turn) awaitCore() {
	<-t.granted
	t.sliceStart = time.Now()
}

// yield pauses the analysis if its time slice is over and somebody else is due.
func (t *turn) yield() (sliceEnded bool) {
	if time.Since(t.sliceStart) < timeSlice {
		return false
	}

	t.scheduler.mu.Lock()
	t.releaseCore()
	t.enqueue(true)
	t.account.paused = append(t.account.paused, t)
	t.scheduler.grantCores()
	t.scheduler.mu.Unlock()

	t.awaitCore()
	return true
}

func (t *turn) end() {
	t.scheduler.mu.Lock()
	defer t.scheduler.mu.Unlock()

	t.releaseCore()
	t.account.leaveChild(t.payer.subaccount)
	t.scheduler.accounts.leaveChild(t.payer.account)
	t.scheduler.grantCores()
}

// releaseCore frees the core, and charges for the time that the turn held it. The caller must hold mu.
func (t *turn) releaseCore() {
	used := max(time.Since(t.sliceStart), turnCostMin)
	t.account.credit -= used
	t.subaccount.credit -= used
	t.scheduler.freeCores++
}

// enqueue makes the turn wait. A paused one returns to the front, where its lanes were being served. The caller must
// hold mu.
func (t *turn) enqueue(paused bool) {
	if len(t.account.ring) == 0 {
		t.scheduler.accounts.ring = pushElement(t.scheduler.accounts.ring, t.account, paused)
	}
	if len(t.subaccount.waiting) == 0 {
		t.account.ring = pushElement(t.account.ring, t.subaccount, paused)
	}
	t.subaccount.waiting = pushElement(t.subaccount.waiting, t, paused)
}

// grantCores gives the free cores to the turns that are due. The caller must hold mu.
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

// nextTurn returns the turn of an account that is due.
func (l *lane) nextTurn() *turn {
	if len(l.paused) >= pausedMax {
		return l.paused[0]
	}
	return l.nextLane().waiting[0]
}

// nextLane returns the first lane in the ring that has credit. Each one before it gets a slice, and goes to the end.
func (l *lane) nextLane() *lane {
	for l.ring[0].credit <= 0 {
		l.ring[0].credit += timeSlice
		l.ring = append(l.ring[1:], l.ring[0])
	}
	return l.ring[0]
}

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

func (l *lane) leaveChild(name string) {
	l.children[name].turnCount--
	if l.children[name].turnCount == 0 {
		delete(l.children, name)
	}
}

func pushElement[T any](list []T, element T, toFront bool) []T {
	if toFront {
		return slices.Insert(list, 0, element)
	}
	return append(list, element)
}

func removeElement[T comparable](list []T, element T) []T {
	if at := slices.Index(list, element); at >= 0 {
		return slices.Delete(list, at, at+1)
	}
	return list
}
