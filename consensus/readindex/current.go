package readindex

import (
	"fmt"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm"
)

// closeTimeout is how long closing a state machine waits for active reads.
const closeTimeout = 30 * time.Second

// Machine is a state machine with its store.
type Machine interface {
	fsm.ViewOpener
	Close() error
}

// Current holds a node's state machine. When a snapshot or a rebuild replaces the machine, the old one stays open until
// its reads have ended. The zero value has no machine. Its methods are safe for concurrent use.
type Current[M Machine] struct {
	mu      sync.Mutex
	machine M
	reads   *sync.WaitGroup // active reads of machine; nil if there is no machine. Add is called only under mu
}

// Set makes m the state machine that reads use. closeMachine rejects new reads, waits for the active ones and closes m.
// If they outlast closeTimeout, it leaves m open and returns an error. If m is no longer the current machine,
// closeMachine does nothing.
func (c *Current[M]) Set(m M) (closeMachine func() error) {
	reads := new(sync.WaitGroup)
	c.mu.Lock()
	defer c.mu.Unlock()

	c.machine = m
	c.reads = reads
	return func() error {
		if !c.removeIfCurrent(reads) {
			return nil
		}

		idle := make(chan struct{})
		go func() {
			reads.Wait()
			close(idle)
		}()
		select {
		case <-idle:
			return m.Close()
		case <-time.After(closeTimeout):
			return fmt.Errorf("close the state: reads are still active after %v", closeTimeout)
		}
	}
}

// removeIfCurrent unsets the current machine if reads, the counter of active reads that Set created, belongs to it. It
// reports whether it did.
func (c *Current[M]) removeIfCurrent(reads *sync.WaitGroup) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reads != reads {
		return false
	}
	var none M
	c.machine = none
	c.reads = nil
	return true
}

// Acquire returns the current machine, or [fsm.ErrNoState]. The machine stays open until the caller calls release.
func (c *Current[M]) Acquire() (m M, release func(), err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reads == nil {
		return m, nil, fsm.ErrNoState
	}
	c.reads.Add(1)
	return c.machine, c.reads.Done, nil
}

// View opens a view of the current machine. The machine stays open until the view is closed.
func (c *Current[M]) View() (*fsm.View, error) {
	m, release, err := c.Acquire()
	if err != nil {
		return nil, err
	}

	v, err := m.View()
	if err != nil {
		release()
		return nil, err
	}

	v.OnClose(release)
	return v, nil
}
