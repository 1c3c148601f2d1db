package terminal

import (
	"io"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
)

const progressThrottle = 100 * time.Millisecond

// Progress is a progress bar. The zero value shows nothing.
type Progress struct{ bar *progressbar.ProgressBar }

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

	return &Progress{
		progressbar.NewOptions64(size, progressbar.OptionSetWriter(f), progressbar.OptionSetDescription(what),
			progressbar.OptionShowBytes(bytes), progressbar.OptionShowCount(),
			progressbar.OptionThrottle(progressThrottle), progressbar.OptionClearOnFinish()),
	}
}

// Set shows how many items or bytes are done.
func (p *Progress) Set(offset int64) {
	if p.bar != nil {
		_ = p.bar.Set64(offset) // errors of the terminal do not matter
	}
}

// SetTotal is [Progress.Set] for a total that is known only now.
func (p *Progress) SetTotal(done, total int64) {
	if p.bar != nil && p.bar.GetMax64() != total {
		p.bar.ChangeMax64(total)
	}
	p.Set(done)
}

// SetCount is [Progress.SetTotal] for a count of items.
func (p *Progress) SetCount(done, total int) { p.SetTotal(int64(done), int64(total)) }

// Finish removes the bar.
func (p *Progress) Finish() {
	if p.bar != nil {
		_ = p.bar.Finish()
	}
}
