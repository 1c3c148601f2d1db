package pebblestore

import (
	"errors"
	"sync"

	"github.com/bizra/bizra/fsm/store"
)

// Limits for write-behind. A smaller commit is not worth a goroutine, and a larger one is too large to copy.
const (
	writeBehindWritesMin = 128
	writeBehindBytesMax  = 8 << 20
)

var errNotPending = errors.New("the pending commit does not write this key")

// pendingCommit holds a copy of a commit that has returned to its caller but is still being written, so that reads can
// see it; see [Options.WriteBehind].
type pendingCommit struct {
	mu     sync.Mutex
	writes *store.Txn    // empty between commits
	done   chan struct{} // closed when the latest commit is written or has failed
}

// newPendingCommit returns a pendingCommit without a commit in flight, so that wait returns immediately.
func newPendingCommit() *pendingCommit {
	done := make(chan struct{})
	close(done)
	return &pendingCommit{writes: store.NewTxn(notPendingGetter{}), done: done}
}

// notPendingGetter is the base of a pending commit's transaction. Its errNotPending distinguishes a key that the commit
// does not write from one that it deletes.
type notPendingGetter struct{}

func (notPendingGetter) Get([]byte) ([]byte, error) { return nil, errNotPending }

// canWriteBehind reports whether a commit may be written in the background. It must be large enough to be worth a
// goroutine, small enough to copy, and contain no cut (a truncation of old records).
func canWriteBehind(writes []store.Write) bool {
	size := 0
	for i := range writes {
		// Readers see a pending commit through a [store.Txn], which does not show cuts.
		if writes[i].Cut {
			return false
		}
		size += len(writes[i].Key) + len(writes[i].Value)
	}
	return len(writes) >= writeBehindWritesMin && size <= writeBehindBytesMax
}

// begin makes writes the pending commit, which get can read while it is written in the background. It returns a copy of
// them, which is valid until finish.
func (p *pendingCommit) begin(writes []store.Write) []store.Write {
	p.mu.Lock()
	defer p.mu.Unlock()

	for i := range writes {
		if w := &writes[i]; w.Delete {
			p.writes.Delete(w.Key)
		} else {
			p.writes.Set(w.Key, w.Value)
		}
	}

	p.done = make(chan struct{})
	return p.writes.Writes()
}

// finish ends a commit that was written in the background, with the result of writing it, and wakes the callers of
// wait.
func (p *pendingCommit) finish(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// After a failure, keep the copy. Otherwise a concurrent read could find the value from before the commit.
	if err == nil {
		p.writes.Reset()
	}
	close(p.done)
}

// get reads key from the commit that is being written in the background, like [store.Getter.Get]. It returns
// errNotPending if the commit does not write that key.
func (p *pendingCommit) get(key []byte) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.writes.Get(key)
}

// wait blocks until every commit that has returned is written or has failed. A large commit may return first, and be
// written in the background.
func (p *pendingCommit) wait() {
	p.mu.Lock()
	done := p.done
	p.mu.Unlock()

	<-done
}
