package pebblestore

import (
	"errors"
	"sync"

	"github.com/bizra/bizra/fsm/store"
)

// Limits of a commit that is written behind. A smaller one is not worth a goroutine, and a larger one is not copied.
const (
	writeBehindWritesMin = 128
	writeBehindBytesMax  = 8 << 20
)

var errNotPending = errors.New("the pending commit does not write this key")

// pendingCommit is a copy of the commit that has returned but is still being written; see [Options.WriteBehind].
type pendingCommit struct {
	mu     sync.Mutex
	writes *store.Txn    // empty between commits
	done   chan struct{} // closed when the latest commit is written or has failed
}

func newPendingCommit() *pendingCommit {
	done := make(chan struct{})
	close(done)
	return &pendingCommit{writes: store.NewTxn(notPendingGetter{}), done: done}
}

type notPendingGetter struct{}

func (notPendingGetter) Get([]byte) ([]byte, error) { return nil, errNotPending }

// canWriteBehind reports whether a commit is within the limits. A [store.Txn] cannot show a cut to readers.
func canWriteBehind(writes []store.Write) bool {
	size := 0
	for i := range writes {
		if writes[i].Cut {
			return false
		}
		size += len(writes[i].Key) + len(writes[i].Value)
	}
	return len(writes) >= writeBehindWritesMin && size <= writeBehindBytesMax
}

// begin makes writes visible to get. It returns a copy of them, which is valid until end.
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

// finish takes the result of the write. After a failure the copy stays, so that a running read finds no older value.
func (p *pendingCommit) finish(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if err == nil {
		p.writes.Reset()
	}
	close(p.done)
}

// get is [store.Getter.Get], or returns errNotPending.
func (p *pendingCommit) get(key []byte) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.writes.Get(key)
}

// wait waits until every commit that has returned is written or has failed.
func (p *pendingCommit) wait() {
	p.mu.Lock()
	done := p.done
	p.mu.Unlock()

	<-done
}
