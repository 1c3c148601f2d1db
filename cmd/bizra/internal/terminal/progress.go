package terminal

import (
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
)

const (
	progressDelay    = 500 * time.Millisecond // work that takes less time shows no bar
	progressThrottle = 100 * time.Millisecond
)

// Progress is a progress bar. The zero value shows nothing.
type Progress struct {
	out   io.Writer // nil unless it is a terminal
	what  string
	size  int64
	bytes bool
	began time.Time

	bar *progressbar.ProgressBar // nil while none is shown
}

// SizeUnknown is the size of a [Progress] whose total is not known yet.
const SizeUnknown = -1

// NewProgress returns a progress bar for size items or bytes. It shows nothing unless w is a terminal.
func NewProgress(w io.Writer, what string, size int64, bytes bool) *Progress {
	f, ok := File(w)
	if !ok {
		return &Progress{}
	}

	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 || os.Getenv("TERM") == "dumb" {
		return &Progress{}
	}
	return &Progress{out: f, what: what, size: size, bytes: bytes, began: time.Now()}
}

// Set shows how many items or bytes are done.
func (p *Progress) Set(done int64) { p.SetTotal(done, p.size) }

// SetTotal is [Progress.Set] for a total that is known only now. Each phase of the work may have its own.
func (p *Progress) SetTotal(done, total int64) {
	if p.out == nil || time.Since(p.began) < progressDelay {
		return
	}

	// Each phase needs a new bar. The library never shows a full one again, and draws a resized one with its old count.
	if total != p.size || done == total {
		p.Finish()
		p.size = total
	}
	if done == total {
		return
	}

	if p.bar == nil {
		p.bar = progressbar.NewOptions64(total, progressbar.OptionSetWriter(p.out),
			progressbar.OptionSetDescription(p.what), progressbar.OptionShowBytes(p.bytes),
			progressbar.OptionShowCount(), progressbar.OptionThrottle(progressThrottle),
			progressbar.OptionClearOnFinish())
	}
	_ = p.bar.Set64(done) // errors of the terminal do not matter
}

// SetCount is [Progress.SetTotal] for a count of items.
func (p *Progress) SetCount(done, total int) { p.SetTotal(int64(done), int64(total)) }

// Finish removes the bar.
func (p *Progress) Finish() {
	if p.bar != nil {
		_ = p.bar.Finish()
		p.bar = nil
	}
}

// Stop removes the bar for good.
func (p *Progress) Stop() {
	p.Finish()
	p.out = nil
}

// ShowWaiting shows a spinner and the elapsed time for work without a known size, until stop is first called.
func ShowWaiting(w io.Writer, what string) (stop func()) {
	progress := NewProgress(w, what, SizeUnknown, false)
	done := make(chan struct{})

	var spinner sync.WaitGroup
	spinner.Go(func() {
		select {
		case <-done:
		case <-time.After(progressDelay):
			if progress.out != nil {
				bar := progressbar.NewOptions(SizeUnknown, progressbar.OptionSetWriter(progress.out),
					progressbar.OptionSetDescription(what), progressbar.OptionClearOnFinish())
				<-done
				_ = bar.Finish() // errors of the terminal do not matter
			}
		}
	})
	return sync.OnceFunc(func() { close(done); spinner.Wait() })
}
