package recovery

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

var errInjected = errors.New("injected fault")

// faultyEnv fails one operation per recovery: the first from a call path in this package that has not failed yet.
type faultyEnv struct {
	osEnv

	mu       sync.Mutex
	failed   map[string]bool
	injected string // the call path that has failed in this recovery
}

func (e *faultyEnv) inject() error {
	var path string
	callers := make([]uintptr, 64)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		if strings.Contains(frame.Function, "/recovery.") && !strings.HasSuffix(frame.File, "_test.go") {
			path += fmt.Sprintf(" %s:%d", filepath.Base(frame.File), frame.Line)
		}
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	if path == "" || e.injected != "" || e.failed[path] {
		return nil
	}
	e.failed[path], e.injected = true, path
	return errInjected
}

func (e *faultyEnv) NewHost(cfg p2p.Config) (host.Host, error) {
	if err := e.inject(); err != nil {
		return nil, err
	}
	return e.osEnv.NewHost(cfg)
}

func (e *faultyEnv) OpenStore(dir string, o pebblestore.Options) (store.Store, error) {
	if err := e.inject(); err != nil {
		return nil, err
	}
	st, err := e.osEnv.OpenStore(dir, o)
	return faultyStore{st, e}, err
}

type faultyStore struct {
	store.Store
	env *faultyEnv
}

func (s faultyStore) Get(key []byte) ([]byte, error) {
	if err := s.env.inject(); err != nil {
		return nil, err
	}
	return s.Store.Get(key)
}

func (s faultyStore) Commit(writes []store.Write) error {
	if err := s.env.inject(); err != nil {
		return err
	}
	return s.Store.Commit(writes)
}

func (s faultyStore) Sync() error { return errors.Join(s.env.inject(), s.Store.Sync()) }

func (s faultyStore) Snapshot() (store.Snapshot, error) {
	if err := s.env.inject(); err != nil {
		return nil, err
	}
	snapshot, err := s.Store.Snapshot()
	return faultySnapshot{snapshot, s.env}, err
}

type faultySnapshot struct {
	store.Snapshot
	env *faultyEnv
}

func (s faultySnapshot) Get(key []byte) ([]byte, error) {
	if err := s.env.inject(); err != nil {
		return nil, err
	}
	return s.Snapshot.Get(key)
}

func (s faultySnapshot) Scan(lower, upper []byte, visit func(key, value []byte) error) error {
	if err := s.env.inject(); err != nil {
		return err
	}
	return s.Snapshot.Scan(lower, upper, visit)
}

func wantRecoveredOnce(t *testing.T, dir string) {
	t.Helper()
	if got := startRecovered(t, dir).state; len(got.Began) != 1 || !got.OperatorsOnly {
		t.Errorf("the state is %+v, want one recovery, for operators only", got)
	}
	mustFsck(t, dir)
}

// The operator repeats the command after each fault, with the same data directory.
func TestRecovery_ReportsEachFaultAndCanBeRepeated(t *testing.T) {
	check.E2E(t)

	pruned, archive := newPrunedVoter(t)
	federated := fsmtest.New(4, 1)
	for name, cfg := range map[string]Config{
		"from a backup":                {DataDir: t.TempDir(), Backup: archive, Trusted: pruned.Document, Operator: pruned.Operator},
		"from a voter of a federation": {DataDir: newStoppedVoter(t, federated), Operator: federated.Operators["a"]},
	} {
		t.Run(name, func(t *testing.T) {
			env := &faultyEnv{failed: map[string]bool{}}
			cfg.Env = env
			for {
				env.injected = ""
				_, err := runRecovery(t.Context(), cfg)
				if env.injected == "" {
					check.NoError(t, err)
					break
				}
				if !errors.Is(err, errInjected) {
					t.Errorf("a fault at%s gives %v, want it reported", env.injected, err)
				}
			}

			if len(env.failed) < 20 {
				t.Errorf("only %d faults were injected", len(env.failed))
			}
			wantRecoveredOnce(t, cfg.DataDir)
		})
	}
}

// A directory with content cannot be read, replaced or removed like a file, even by root.
func TestRecovery_NamesUnusableFileAndCanBeRepeated(t *testing.T) {
	check.E2E(t)

	const newKey = "region-log-recovery-1.key"
	for regions, files := range map[int][]string{
		1: {datadir.FileLost, newKey, datadir.FileReadmission, datadir.FileRecoveryKey},
		4: {datadir.FileRecoveryKey, newKey, datadir.FileReadmission + ".new"},
	} {
		fed := fsmtest.New(regions, 1)
		cfg := Config{DataDir: newStoppedVoter(t, fed), Operator: fed.Operators["a"]}
		for _, name := range files {
			path := filepath.Join(cfg.DataDir, name)
			check.NoError(t, os.MkdirAll(filepath.Join(path, "content"), 0o700))
			_, err := runRecovery(t.Context(), cfg)
			wantError(t, name, err, name)
			check.NoError(t, os.RemoveAll(path))
		}

		_, err := runRecovery(t.Context(), cfg)
		check.NoError(t, err)
		wantRecoveredOnce(t, cfg.DataDir)
	}
}
