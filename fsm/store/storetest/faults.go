package storetest

import (
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm/store"
)

// ErrFault is the error that [Faults] injects.
var ErrFault = errors.New("injected disk fault")

// Faults fails each store operation once. It tells operations apart by their call stacks, so every path on which an
// error returns is taken, however many records there are. The zero value is ready for use.
type Faults struct {
	mu        sync.Mutex
	failed    map[callStack]bool
	isArmed   bool
	injected  *callStack // in the current attempt; nil if there was no fault yet
	failedKey string     // of that fault
}

type callStack [32]uintptr

// String lists the functions, innermost first.
func (s *callStack) String() string {
	var names []string
	for _, pc := range s {
		if pc != 0 {
			name := runtime.FuncForPC(pc - 1).Name()
			names = append(names, name[strings.LastIndex(name, "/")+1:])
		}
	}
	return strings.Join(names, " < ")
}

// Count returns the number of faults so far.
func (f *Faults) Count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.failed)
}

// Retry calls op until it meets no new fault, and returns the result of that call. Each earlier call must have reported
// its fault, and not as a missing record.
func (f *Faults) Retry(t testing.TB, op func() error) error {
	t.Helper()
	for {
		if faulted, err := f.Attempt(t, op); !faulted {
			return err
		}
	}
}

// Attempt is one round of [Faults.Retry], for a caller that must prepare each. It injects at most one fault.
func (f *Faults) Attempt(t testing.TB, op func() error) (faulted bool, err error) {
	t.Helper()
	f.setArmed(true)

	// In its own goroutine, the call stacks of op do not depend on the caller.
	var running sync.WaitGroup
	running.Go(func() { err = op() })
	running.Wait()

	at := f.setArmed(false)
	isReported := err != nil && strings.Contains(err.Error(), ErrFault.Error()) && !errors.Is(err, store.ErrNotFound)
	if at != nil && !isReported {
		t.Errorf("got %v, want the fault in %v", err, at)
	}
	return at != nil, err
}

// setArmed begins or ends an attempt. It returns the call stack of the fault since the last call, or nil.
func (f *Faults) setArmed(isArmed bool) (injected *callStack) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil {
		f.failed = map[callStack]bool{}
	}

	injected = f.injected
	f.injected = nil
	f.isArmed = isArmed
	return injected
}

// inject returns ErrFault if the calling operation must fail. A key that failed stays unreadable during the attempt.
func (f *Faults) inject(key []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.injected != nil && key != nil && string(key) == f.failedKey {
		return ErrFault
	}
	if !f.isArmed || f.injected != nil {
		return nil
	}

	var stack callStack
	runtime.Callers(2, stack[:])
	if f.failed[stack] {
		return nil
	}

	f.failed[stack] = true
	f.injected = &stack
	f.failedKey = string(key)
	return ErrFault
}

// Wrap returns a store whose reads, snapshots and commits can fail during an attempt.
func (f *Faults) Wrap(st store.Store) store.Store { return faultyStore{st, f} }

func (f *Faults) get(r store.Reader, key []byte) ([]byte, error) {
	if err := f.inject(key); err != nil {
		return nil, err
	}
	return r.Get(key)
}

func (f *Faults) scan(r store.Reader, lower, upper []byte, visit func(key, value []byte) error) error {
	if err := f.inject(nil); err != nil {
		return err
	}
	return r.Scan(lower, upper, visit)
}

type faultyStore struct {
	store.Store
	faults *Faults
}

func (s faultyStore) Get(key []byte) ([]byte, error) { return s.faults.get(s.Store, key) }

func (s faultyStore) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return s.faults.scan(s.Store, lower, upper, visit)
}

func (s faultyStore) Commit(writes []store.Write) error {
	if err := s.faults.inject(nil); err != nil {
		return err
	}
	return s.Store.Commit(writes)
}

func (s faultyStore) Snapshot() (store.Snapshot, error) {
	if err := s.faults.inject(nil); err != nil {
		return nil, err
	}
	snap, err := s.Store.Snapshot()
	return faultySnapshot{snap, s.faults}, err
}

type faultySnapshot struct {
	store.Snapshot
	faults *Faults
}

func (s faultySnapshot) Get(key []byte) ([]byte, error) { return s.faults.get(s.Snapshot, key) }

func (s faultySnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	return s.faults.scan(s.Snapshot, lower, upper, visit)
}
