package follow

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// Another region chooses the entries and snapshots that a mirror executes. If one of them makes this program panic, it
// does so on the voters of all other regions, and again after each restart. So a panic stops only that mirror.
//
// The machine's memory may then have half of an entry, so the mirror is closed. Its store has only whole commits. It is
// not opened again before the node restarts or adopts a document, because the same entry would come again.

// panicError is a recovered panic. It is an [ErrReplica], which ends [Follower.Run].
type panicError struct {
	value any
	stack []byte
}

func (e *panicError) Error() string {
	return fmt.Sprintf("the mirror has stopped after a panic: %.200v; report this bug with the stack trace from "+
		"the log, then upgrade and restart the node", fmt.Sprint(e.value))
}

func (e *panicError) Unwrap() error { return ErrReplica }

func isPanic(err error) bool {
	_, panicked := errors.AsType[*panicError](err)
	return panicked
}

// catchPanic calls work, and returns its error or a [*panicError].
func catchPanic(work func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value: value, stack: debug.Stack()}
		}
	}()
	return work()
}

// catchForeignPanic is [catchPanic] for another region's ledger. A node cannot continue without its own.
func (f *Follower) catchForeignPanic(work func() error) error {
	if f.cfg.Foreign {
		return catchPanic(work)
	}
	return work()
}

// haltAfterPanic stops the mirror after a panic, and raises the alarm.
func (m *Mirror) haltAfterPanic(cause *panicError) {
	if m.haltErr != nil {
		return
	}

	m.haltErr = cause
	m.parent.cfg.Logger.Error("the mirror of another region's ledger has stopped after a panic",
		"mirror_of", m.region, "error", cause, "stack", string(cause.stack))

	blame := &Refusal{
		Origin:   m.region,
		Index:    m.size.Load(),
		Code:     RefusedPanic,
		Detail:   truncateError(cause.Error()),
		Agreeing: 1,
		Peers:    1,
	}
	m.setStatus(func(st *MirrorStatus) { st.Blame = blame })
}
