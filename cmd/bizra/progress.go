package main

import (
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
)

const progressThrottle = 100 * time.Millisecond

// progress shows progress on a terminal.
type progress struct{ bar *progressbar.ProgressBar }

const sizeUnknown = -1

// newProgress returns a progress bar for size items or bytes. size may be sizeUnknown.
func newProgress(cmd *cobra.Command, what string, size int64, bytes bool) *progress {
	f, ok := fileOf(cmd.ErrOrStderr())
	if !ok {
		return &progress{}
	}

	info, err := f.Stat()
	if err != nil || info.Mode()&os.ModeCharDevice == 0 || os.Getenv("TERM") == "dumb" {
		return &progress{}
	}

	return &progress{
		progressbar.NewOptions64(size, progressbar.OptionSetWriter(f), progressbar.OptionSetDescription(what),
			progressbar.OptionShowBytes(bytes), progressbar.OptionShowCount(),
			progressbar.OptionThrottle(progressThrottle), progressbar.OptionClearOnFinish()),
	}
}

func (p *progress) at(offset int64) {
	if p.bar != nil {
		_ = p.bar.Set64(offset) // errors of the terminal do not matter
	}
}

// of shows the progress if the total is known only now.
func (p *progress) of(done, total int64) {
	if p.bar != nil && p.bar.GetMax64() != total {
		p.bar.ChangeMax64(total)
	}
	p.at(done)
}

func (p *progress) count(done, total int) { p.of(int64(done), int64(total)) }

func (p *progress) done() {
	if p.bar != nil {
		_ = p.bar.Finish()
	}
}
