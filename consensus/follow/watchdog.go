package follow

import (
	"sync"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

const watchdogIdle = time.Hour // or until the next frame

// watchdog resets a stream if reading or writing a frame takes too long. Each frame only moves the deadline, and the
// timer catches up with it when it fires. That is much cheaper than a timer for each frame. It is safe for concurrent
// use.
type watchdog struct {
	stream Stream
	task   periodic.Task

	mu       sync.Mutex
	deadline time.Time // zero between frames
	expired  bool
}

// startWatchdog returns a watchdog, which resets stream if a frame misses its deadline. It has no deadline until it is
// armed. The caller must stop it.
func startWatchdog(stream Stream) *watchdog {
	w := &watchdog{stream: stream}
	w.task.Start(watchdogIdle, w.checkDeadline)
	return w
}

func (w *watchdog) stop() { w.task.Stop() }

// arm starts a frame, and sets its deadline to limit from now.
func (w *watchdog) arm(limit time.Duration) {
	w.mu.Lock()
	w.deadline = time.Now().Add(limit)
	w.mu.Unlock()

	w.task.RunWithin(limit)
}

// postpone extends the deadline by earned, the time that the peer has gained by sending bytes, but to no later than
// limit from now. So a peer cannot save up time with a fast start and then stall.
func (w *watchdog) postpone(earned, limit time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	left := min(time.Until(w.deadline)+earned, limit)
	w.deadline = time.Now().Add(left)
}

// disarm ends the current frame and clears the deadline. It returns false if the watchdog has reset the stream.
func (w *watchdog) disarm() (inTime bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.deadline = time.Time{}
	return !w.expired
}

// checkDeadline resets the stream if the deadline has passed. It returns the time until the next check.
func (w *watchdog) checkDeadline() time.Duration {
	w.mu.Lock()
	left := watchdogIdle
	if !w.deadline.IsZero() {
		left = time.Until(w.deadline)
	}
	w.expired = left <= 0
	w.mu.Unlock()

	if left > 0 {
		return left
	}

	_ = w.stream.Reset()
	return periodic.Done
}
