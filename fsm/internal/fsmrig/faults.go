package fsmrig

import (
	"bytes"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
)

// faultyCommandsMax limits the commands of a rig that are applied with faults, because each needs a restart.
const faultyCommandsMax = 60

// faultsByTest maps the name of each test that is in [RunWithStoreFaults] to its faults.
var faultsByTest sync.Map //nolint:gochecknoglobals // a scenario receives only its *testing.T

// RunWithStoreFaults runs other tests as scenarios for a failing disk. Each rig that they create also applies its
// commands to a replica whose store operations fail in turn. That replica must stop at each fault, because a denial
// would make it diverge, and must have the rig's state after a restart. At the end of a scenario, every query must
// report each fault, and then give the right result.
func RunWithStoreFaults(t *testing.T, scenarios ...func(*testing.T)) {
	faults := new(storetest.Faults)
	faultsByTest.Store(t.Name(), faults)
	t.Cleanup(func() {
		faultsByTest.Delete(t.Name())
		if faults.Count() == 0 {
			t.Error("no fault was injected")
		}
	})

	for _, scenario := range scenarios {
		name := runtime.FuncForPC(reflect.ValueOf(scenario).Pointer()).Name()
		t.Run(name[strings.LastIndex(name, ".")+1:], scenario)
	}
}

// faultsOf returns the faults of a test that runs under [RunWithStoreFaults], or else nil.
func faultsOf(t testing.TB) *storetest.Faults {
	root, _, _ := strings.Cut(t.Name(), "/")
	value, _ := faultsByTest.Load(root)
	faults, _ := value.(*storetest.Faults)
	return faults
}

// cloneStore returns a copy of the rig's store.
func (r *Rig) cloneStore() store.Store {
	clone := store.NewMemory()
	r.requireNoError(clone.Commit(storetest.Records(r.T, r.Store, nil, nil)))
	return clone
}

// applyWithFaults applies commands that the rig has just applied to replica, which has the state from before them.
func (r *Rig) applyWithFaults(replica store.Store, cmds []fsm.Command) {
	r.T.Helper()
	for faulted := true; faulted; {
		m, err := fsm.Open(r.faults.Wrap(replica), fsm.Config{Region: "a"})
		r.requireNoError(err)

		faulted, err = r.faults.Attempt(r.T, func() error { return errorOf(m.Apply(cmds)) })
		if faulted != errors.Is(err, fsm.ErrStop) {
			r.T.Errorf("Apply returned %v; want ErrStop exactly after a fault (%t)", err, faulted)
		}
		r.requireNoError(m.Close())
	}

	isSame := func(a, b store.Write) bool { return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) }
	if !slices.EqualFunc(storetest.Records(r.T, replica, nil, nil), storetest.Records(r.T, r.Store, nil, nil), isSame) {
		r.T.Fatalf("after command %d, the replica that was restarted after faults has other records", r.Index)
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (r *Rig) requireNoError(errs ...error) {
	r.T.Helper()
	if err := errors.Join(errs...); err != nil {
		r.T.Fatal(err)
	}
}

// must returns the result of a read that meets no fault.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
