package follow

import "sync"

// Feed notifies streams about new entries and checkpoints. Its methods are safe for concurrent use.
type Feed struct {
	mu      sync.Mutex
	size    int64
	changed chan struct{} // closed by the next change; nil until Changed is called
	senders map[*sender]bool
}

// NewFeed returns a feed for a ledger that has size entries.
func NewFeed(size int64) *Feed {
	return &Feed{size: size, senders: map[*sender]bool{}}
}

// Advance announces the new size of the ledger, and whether there may be a new checkpoint, to the senders of all
// streams. Call it when the entries can be read. It doesn't block.
func (f *Feed) Advance(size int64, sealed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if sealed || size != f.size {
		for s := range f.senders {
			s.notify(size, sealed)
		}
	}
	f.size = size
	f.notifyLocked()
}

// NotifyCertificate announces that the ledger may have a new certificate, and wakes the senders that owe one to their
// follower. It doesn't block.
func (f *Feed) NotifyCertificate() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.notifyLocked()
	for s := range f.senders {
		if s.certificatePending.Load() {
			// As for a new checkpoint, true skips the delay that batches entries.
			s.notify(f.size, true)
		}
	}
}

// notifyLocked closes the channel that [Feed.Changed] has handed out, if any. The caller must hold mu.
func (f *Feed) notifyLocked() {
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// subscribe reports new entries and checkpoints to a sender until unsubscribe is called.
func (f *Feed) subscribe(s *sender) (unsubscribe func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.senders[s] = true
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.senders, s)
	}
}

// Size returns the number of entries in the ledger, as last announced with [Feed.Advance].
func (f *Feed) Size() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.size
}

// Changed returns a channel that the next call of Advance or NotifyCertificate closes. Call it before you read the
// ledger, so that you miss no change.
func (f *Feed) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.changed
}
