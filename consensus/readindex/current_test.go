package readindex

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/testregion"
)

// countedMachine counts how often it was closed.
type countedMachine struct {
	fsm.ViewOpener
	closed atomic.Int32
}

func (m *countedMachine) Close() error {
	m.closed.Add(1)
	return nil
}

func TestCurrent_KeepsMachineOpenForViews(t *testing.T) {
	state := testregion.New(t, fsmtest.New(1, 1), "a").Machine
	synctest.Test(t, func(t *testing.T) {
		var c Current[*countedMachine]
		old, next := &countedMachine{ViewOpener: state}, &countedMachine{ViewOpener: state}
		closeOld := c.Set(old)
		v, err := c.View()
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error)
		go func() { done <- closeOld() }()
		synctest.Wait()
		if _, err := c.View(); !errors.Is(err, fsm.ErrNoState) || old.closed.Load() != 0 {
			t.Errorf("with an open view: closed %d times, and a new view gives %v; want 0 and ErrNoState",
				old.closed.Load(), err)
		}
		if err := errors.Join(v.Close(), <-done); err != nil {
			t.Fatal(err)
		}

		closeNext := c.Set(next)
		if err := closeOld(); err != nil || old.closed.Load() != 1 {
			t.Errorf("closing the old machine again: %v, closed %d times, want once", err, old.closed.Load())
		}
		m, release, err := c.Acquire()
		if err != nil || m != next {
			t.Fatalf("the next machine is not the current one: %v", err)
		}
		defer release()
		if err := closeNext(); err == nil || next.closed.Load() != 0 {
			t.Errorf("a read that never ends: %v, closed %d times; want an error and an open machine",
				err, next.closed.Load())
		}
	})
}
