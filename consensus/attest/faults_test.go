package attest_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
)

// A machine that took a failed read for a missing lock, vote or evidence could sign conflicting checkpoints. So each
// dialogue is repeated until every read of the machine has failed once, on every call path that leads to it.
func TestMachine_ReportsEveryFailedRead(t *testing.T) {
	check.E2E(t)

	failedPaths := map[string]bool{}
	for _, file := range check.Must(filepath.Glob("testdata/*.dialogue")) {
		text := string(check.Must(os.ReadFile(file)))
		for {
			fault := &readFault{failedPaths: failedPaths}
			runUntilFault(t, text, fault)
			if fault.path == "" {
				break
			}
			if !errors.Is(fault.reported, errDisk) {
				t.Errorf("%s: the machine returned %v after a failed read in\n%s", file, fault.reported, fault.path)
			}
		}
	}

	if len(failedPaths) < 50 {
		t.Errorf("only %d reads have failed", len(failedPaths))
	}
}

// runUntilFault runs the commands of a dialogue until the fault is injected.
func runUntilFault(t *testing.T, text string, fault *readFault) {
	t.Helper()
	defer func() {
		if cause := recover(); cause != nil && cause != fault {
			panic(cause)
		}
	}()

	d := &dialogue{t: t}
	for block := range strings.SplitSeq(text, "\n\n") {
		commands, _, _ := strings.Cut(block, "\n----")
		for line := range strings.Lines(commands) {
			if args := strings.Fields(line); len(args) > 0 && args[0][0] != '#' {
				d.run(args)
				d.w.fault = fault
			}
		}
	}
}

var errDisk = errors.New("the disk has failed")

// readFault fails one read of a store: the first one whose call path in package attest has not failed before.
type readFault struct {
	failedPaths map[string]bool
	path        string // of the failed read; "" until then
	reported    error  // by the call of the machine during which the read failed
}

func (f *readFault) inject() error {
	if f == nil || f.path != "" {
		return nil
	}

	var callers [64]uintptr
	path := ""
	for _, pc := range callers[:runtime.Callers(0, callers[:])] {
		if fn := runtime.FuncForPC(pc - 1); strings.Contains(fn.Name(), "/attest.") {
			path += fmt.Sprintf("%s+%d\n", fn.Name(), pc-fn.Entry())
		}
	}
	if path == "" || f.failedPaths[path] {
		return nil
	}

	f.path, f.failedPaths[path] = path, true
	return errDisk
}

// stopIfInjected gets the result of each call of a machine. It ends [runUntilFault] after the failed read, because that
// machine must not be used again.
func (f *readFault) stopIfInjected(err error) {
	if f != nil && f.path != "" {
		f.reported = err
		panic(f)
	}
}

// newStore returns an empty store whose snapshots are subject to w.fault.
func (w *world) newStore() store.Store { return faultyStore{store.NewMemory(fsm.Series()...), w} }

type faultyStore struct {
	store.Store
	w *world
}

func (s faultyStore) Snapshot() (store.Snapshot, error) {
	if err := s.w.fault.inject(); err != nil {
		return nil, err
	}
	snapshot, err := s.Store.Snapshot()
	return faultySnapshot{snapshot, s.w}, err
}

type faultySnapshot struct {
	store.Snapshot
	w *world
}

func (s faultySnapshot) Get(key []byte) ([]byte, error) {
	if err := s.w.fault.inject(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

func (s faultySnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.w.fault.inject(); err != nil {
		return err
	}
	return s.Snapshot.Scan(lower, upper, visit)
}
