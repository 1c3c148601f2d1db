package region

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
)

// fakeState is a minimal state machine. Its ledger has the proofs' bytes. Like the real one, it writes to the disk only
// in Sync, so a crash loses newer commands.
type fakeState struct {
	dir string

	mu              sync.Mutex
	s               fakeStored
	indexOf         map[string]int           // index of each entry
	onCmd           func(index uint64) error // called by Apply before each command
	onSync          func()                   // called by Sync first
	copies          int                      // made by Checkpoint
	decodedCommands int                      // commands that came with decoded proofs
	withholdSeals   bool                     // too many seals wait for certificates
}

type fakeStored struct {
	Index, Term uint64
	Entries     [][]byte
	Genesis     bool
	Sealed      int64
}

const fakeFile = "state.cbor"

func openFake(dir string) (*fakeState, error) {
	f := &fakeState{dir: dir, indexOf: make(map[string]int)}
	b, err := os.ReadFile(filepath.Join(dir, fakeFile))
	if errors.Is(err, os.ErrNotExist) {
		return f, os.MkdirAll(dir, dirMode)
	}
	if err != nil {
		return nil, err
	}

	err = cbor.Unmarshal(b, &f.s)
	for i, e := range f.s.Entries {
		f.indexOf[string(e)] = i
	}
	return f, err
}

// verifyFake refuses a damaged state. The last line of its file is a hash of the rest.
func verifyFake(_ context.Context, dir string, _ fsm.Progress) (uint64, error) {
	f, err := openFake(dir)
	if err != nil {
		return 0, err
	}
	if slices.ContainsFunc(f.s.Entries, func(e []byte) bool { return string(e) == "poison" }) {
		return 0, errors.New("the state root does not fit")
	}
	return f.s.Index, nil
}

// fakeCommand is the encoding of a command of package fsm.
type fakeCommand struct {
	_        struct{} `cbor:",toarray"`
	Kind     uint8
	Stamp    int64
	Proofs   [][]byte
	Document []byte
}

func (f *fakeState) Apply(cmds []fsm.Command) ([]fsm.Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	results := make([]fsm.Result, len(cmds))
	for i, c := range cmds {
		if c.Index <= f.s.Index {
			results[i].Skipped = true
			continue
		}
		if c.Decoded != nil {
			f.decodedCommands++
		}
		if f.onCmd != nil {
			if err := f.onCmd(c.Index); err != nil {
				return nil, err
			}
		}

		var cmd fakeCommand
		if err := cbor.Unmarshal(c.Data[1:], &cmd); err != nil {
			return nil, err
		}

		switch cmd.Kind {
		case 1:
			for _, p := range cmd.Proofs {
				at, repeated := f.indexOf[string(p)]
				if !repeated {
					at = len(f.s.Entries)
					f.indexOf[string(p)] = at
					f.s.Entries = append(f.s.Entries, p)
				}

				results[i].Receipts = append(results[i].Receipts,
					fsm.Receipt{
						Digest:     sha256.Sum256(p),
						HasEntry:   true,
						Index:      int64(at),
						TimeMillis: cmd.Stamp,
						Repeated:   repeated,
					})
			}
		case 2:
			if !f.s.Genesis {
				f.s.Genesis = true
				f.s.Entries = append(f.s.Entries, cmd.Document)
			}
		case 3:
			if size := int64(len(f.s.Entries)); size != f.s.Sealed && !f.withholdSeals {
				f.s.Sealed = size
				results[i].Checkpoint = &entry.UnsignedCheckpoint{Size: size}
			}
			results[i].Sealed = f.s.Sealed
		default:
			return nil, fmt.Errorf("command kind %d", cmd.Kind)
		}

		results[i].Size = int64(len(f.s.Entries))
		f.s.Index, f.s.Term = c.Index, c.Term
	}

	return results, nil
}

func (f *fakeState) AppliedIndex() (index, term uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.s.Index, f.s.Term
}

func (f *fakeState) Size() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return int64(len(f.s.Entries))
}

// missingProofs returns the proofs that the ledger lacks.
func (f *fakeState) missingProofs(proofs []string) (missed []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range proofs {
		if _, ok := f.indexOf[p]; !ok {
			missed = append(missed, p)
		}
	}
	return missed
}

func (f *fakeState) entries() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []string
	for _, e := range f.s.Entries {
		all = append(all, string(e))
	}
	return all
}

func (f *fakeState) Sync() error {
	f.mu.Lock()
	first := f.onSync
	f.mu.Unlock()
	if first != nil {
		first()
	}
	return f.writeTo(f.dir)
}

func (f *fakeState) writeTo(dir string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	b, err := cbor.Marshal(f.s)
	if err != nil {
		return err
	}
	return writeSynced(filepath.Join(dir, fakeFile), b)
}

func (f *fakeState) Checkpoint(dir string) error {
	if err := os.Mkdir(dir, dirMode); err != nil {
		return err
	}
	f.mu.Lock()
	f.copies++
	f.mu.Unlock()
	return f.writeTo(dir)
}

func (f *fakeState) Close() error { return nil }

func (*fakeState) View() (*fsm.View, error) { return nil, errors.New("a fake state has no views") }

func (f *fakeState) Erasures(int64) ([]entry.Erasure, error) { return nil, nil }

// fakeLog is a Raft log in memory that survives its Region, like a file. It can be slow, hang, fail or lose power.
type fakeLog struct {
	*raft.InmemStore

	mu             sync.Mutex
	hang           chan struct{} // appends wait for it, if set
	err            error         // of writes
	readErr        error
	hung           int
	appendDelayMax time.Duration // maximum duration of an append
	poweredOff     bool          // without power; current and new appends are lost
	lostAppends    int           // number of lost appends
	onStableWrite  func()        // called after each record of the stable store
}

// setPower turns the power on or off.
func (l *fakeLog) setPower(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.poweredOff = !on
}

func newFakeLog() *fakeLog {
	return &fakeLog{InmemStore: raft.NewInmemStore(), onStableWrite: func() {}}
}

// hangOrFail blocks while the disk hangs, and then returns the injected error, if there is one.
func (l *fakeLog) hangOrFail() error {
	l.mu.Lock()
	hang, err := l.hang, l.err
	if hang != nil {
		l.hung++
	}
	l.mu.Unlock()
	if hang != nil {
		<-hang
	}
	return err
}

func (l *fakeLog) GetLog(index uint64, log *raft.Log) error {
	l.mu.Lock()
	err := l.readErr
	l.mu.Unlock()
	if err != nil {
		return err
	}
	return l.InmemStore.GetLog(index, log)
}

func (l *fakeLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

func (l *fakeLog) StoreLogs(logs []*raft.Log) error {
	if err := l.hangOrFail(); err != nil {
		return err
	}
	if l.appendDelayMax > 0 {
		<-time.After(rand.N(l.appendDelayMax))
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.poweredOff {
		l.lostAppends++
		return errors.New("the power is cut")
	}

	copies := make([]*raft.Log, len(logs))
	for i, log := range logs {
		c := *log
		copies[i] = &c
	}
	return l.InmemStore.StoreLogs(copies)
}

func (l *fakeLog) SetUint64(key []byte, v uint64) error {
	if err := l.hangOrFail(); err != nil {
		return err
	}
	defer l.onStableWrite()
	return l.InmemStore.SetUint64(key, v)
}

func (l *fakeLog) Set(key, v []byte) error {
	if err := l.hangOrFail(); err != nil {
		return err
	}
	defer l.onStableWrite()
	return l.InmemStore.Set(key, v)
}

func (l *fakeLog) Close() error { return nil }

// DeleteRange prevents a negative count in raft's in-memory store when Raft compacts an empty log.
func (l *fakeLog) DeleteRange(first, last uint64) error {
	return l.InmemStore.DeleteRange(max(first, 1), last)
}

// isSealed reports whether the latest seal covers all entries.
func (f *fakeState) isSealed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.s.Sealed == int64(len(f.s.Entries))
}

// hangWrites makes all writes block until release is called.
func (l *fakeLog) hangWrites() (release func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	hang := make(chan struct{})
	l.hang = hang
	return func() {
		l.mu.Lock()
		l.hang = nil
		l.mu.Unlock()
		close(hang)
	}
}

var errCrash = errors.New("crashed by the test")

// wantErrorText fails the test unless err contains text.
func wantErrorText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want one with %q", err, text)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// plantFiles creates files below dir, with their directories.
func plantFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(dir, name)
		check.NoError(t, os.MkdirAll(filepath.Dir(path), dirMode), os.WriteFile(path, []byte(content), fileMode))
	}
}
