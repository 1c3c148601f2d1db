// Package asynclog provides a non-blocking log writer.
//
// Writes to standard error block if it is a pipe with a stalled reader, and logging while holding a mutex can then
// stall Raft. A [Writer] buffers lines in a bounded queue drained by one goroutine. When the queue is full, it drops
// lines and reports the count in the next line written.
//
// Order is preserved. A queued line is lost only if it is still unread when [Writer.Close] times out.
package asynclog

import (
	"fmt"
	"io"
	"sync"
	"time"
)

const (
	queueBytesMax = 4 << 20
	closeTimeout  = time.Second
)

// Writer is an [io.Writer] that never blocks and never fails. Each Write must be one or more whole lines.
type Writer struct {
	out io.Writer

	mu      sync.Mutex
	more    *sync.Cond // signals that the queue has changed or the writer was closed
	queue   [][]byte
	bytes   int // in the queue
	dropped int // lines since the last report
	closed  bool
	done    chan struct{} // closed when the goroutine has ended
}

// New returns a writer to out. Close ends its goroutine.
func New(out io.Writer) *Writer {
	w := &Writer{out: out, done: make(chan struct{})}
	w.more = sync.NewCond(&w.mu)
	go w.run()
	return w
}

// Write queues a copy of p, or drops it if the queue is full. It always returns len(p) and nil.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || w.bytes+len(p) > queueBytesMax {
		w.dropped++
		return len(p), nil
	}
	w.queue = append(w.queue, append([]byte(nil), p...))
	w.bytes += len(p)
	w.more.Signal()
	return len(p), nil
}

// Close waits until the queue is written, but at most a second, so that a hanging reader does not keep the program from
// exiting.
func (w *Writer) Close() error {
	w.mu.Lock()
	w.closed = true
	w.more.Signal()
	w.mu.Unlock()
	timeout := time.NewTimer(closeTimeout)
	defer timeout.Stop()

	select {
	case <-w.done:
		return nil
	case <-timeout.C:
		return fmt.Errorf("the log was not drained within %v", closeTimeout)
	}
}

func (w *Writer) run() {
	defer close(w.done)
	for {
		line, dropped, ok := w.next()
		if !ok {
			return
		}
		if dropped > 0 {
			line = fmt.Appendf(line, "time=%s level=WARN msg=\"log lines were dropped because of a blocked reader\" "+
				"lines=%d\n",
				time.Now().Format(time.RFC3339Nano), dropped)
		}
		if _, err := w.out.Write(line); err != nil {
			w.lost(dropped + 1)
		}
	}
}

// next waits for a line and removes it from the queue. It also returns the number of lines dropped since the last
// report.
func (w *Writer) next() (line []byte, dropped int, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	for len(w.queue) == 0 {
		if w.closed {
			return nil, 0, false
		}
		w.more.Wait()
	}

	line = w.queue[0]
	w.queue = w.queue[1:]
	w.bytes -= len(line)
	dropped = w.dropped
	w.dropped = 0
	return line, dropped, true
}

func (w *Writer) lost(lines int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropped += lines
}
