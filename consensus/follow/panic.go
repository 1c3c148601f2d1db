package follow

import (
	"errors"
	"fmt"
	"runtime/debug"
)

// Another region chooses the entries and snapshots that a mirror replays. If one of them makes this program panic, it
// does so on the voters of all other regions, and again after each restart. So a panic is recovered, and stops only
// that mirror.
//
// The state machine may then hold a partly applied entry in memory, so the mirror is closed. Its store has only
// complete commits. It is not reopened until the node restarts or adopts a document, because the same entry would be
// replayed again.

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

// isPanic reports whether err is or wraps a panic that catchPanic has recovered.
func isPanic(err error) bool {
	_, panicked := errors.AsType[*panicError](err)
	return panicked
}

// catchPanic calls work and returns its error, or a [*panicError] if it panics.
func catchPanic(work func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value: value, stack: debug.Stack()}
		}
	}()
	return work()
}

// catchForeignPanic calls work, and recovers from a panic only if the follower is a mirror of another region's ledger.
// Otherwise, that region could crash the voters of all others with one entry. A panic on the node's own ledger
// propagates, because the node cannot continue without that ledger.
func (f *Follower) catchForeignPanic(work func() error) error {
	if f.cfg.Foreign {
		return catchPanic(work)
	}
	return work()
}

// haltAfterPanic keeps the mirror from being reopened, because it would replay the entry that caused the panic again.
// It logs the stack trace, and raises the alarm in the status. Only the first call has an effect.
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
