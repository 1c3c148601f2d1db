package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/test/kit/proc"
)

const (
	warmUp      = 3 * time.Second // a home's files must be 2 s old before calls share what was read from them
	sampleEvery = 2 * time.Second
)

// child is bizra-guard, as an SDK runs it.
type child struct {
	in      io.Writer
	answers *bufio.Reader
	folder  string
	calls   int

	begins, finishes []time.Duration
}

// call makes one call. They run a command, ask a database and change an order, in turn.
func (c *child) call() error {
	tool := []string{
		`"tool":"Bash","input":{"command":"go test ./part%d && git status"}`,
		`"tool":"query","input":{"q":"SELECT * FROM orders WHERE id = %d"},"declared":{"does":"reads","arguments":{"q":"sql"}}`,
		`"tool":"set_price","input":{"order":"A-%d","amount":19.99},"declared":{"does":"changes"}`,
	}[c.calls%3]

	c.calls++
	from := time.Now()
	_, err := fmt.Fprintf(c.in, `{"id":%d,"op":"begin","agent":"bench","session":"s","call":"%d","dir":%q,%s}`+"\n",
		c.calls, c.calls, c.folder, fmt.Sprintf(tool, c.calls))
	answer, err2 := c.answers.ReadString('\n')
	isAllowed := strings.Contains(answer, `"decision":"allow"`) && !strings.Contains(answer, `"warning"`)
	if err != nil || err2 != nil || !isAllowed {
		return errors.Join(fmt.Errorf("call %d was answered %q, want allow", c.calls, answer), err, err2)
	}

	allowed := time.Now()
	_, err = fmt.Fprintf(c.in, `{"op":"finish","session":"s","call":"%d","output":%q}`+"\n", c.calls,
		strings.Repeat("a line that the tool printed\n", 20))
	c.begins = append(c.begins, allowed.Sub(from))
	c.finishes = append(c.finishes, time.Since(allowed))
	return err
}

// steady makes calls at a fixed rate, one after the other. After a delay it catches up.
func (c *child) steady(ctx context.Context, rate int, duration time.Duration, each func()) error {
	c.begins = nil
	c.finishes = nil
	began := time.Now()
	for at := time.Duration(0); at < duration; at += time.Second / time.Duration(rate) {
		if err := errors.Join(periodic.Sleep(ctx, time.Until(began.Add(at))), c.call()); err != nil {
			return err
		}
		each()
	}
	return nil
}

// guard measures a steady load through bizra-guard. It fails unless the ledger then has each result once.
func (s *service) guard(ctx context.Context, w io.Writer, o options) error {
	process := exec.CommandContext(ctx, filepath.Join(s.programs, "bizra-guard")) //nolint:gosec // a program that the caller built
	process.Env = []string{"HOME=" + s.home}
	process.Stderr = os.Stderr
	in, err1 := process.StdinPipe()
	out, err2 := process.StdoutPipe()
	if err := errors.Join(err1, err2, process.Start()); err != nil {
		return err
	}

	c := &child{in: in, answers: bufio.NewReader(out), folder: filepath.Join(s.home, "project")}
	if err := errors.Join(s.sustain(ctx, w, o, c), in.Close(), process.Wait()); err != nil {
		return err
	}
	if _, err := s.bizra(ctx, "hook", "flush"); err != nil {
		return err
	}

	results, err := s.results(ctx)
	if err == nil && results != int64(c.calls) {
		err = fmt.Errorf("%d calls were allowed, and the ledger has %d results", c.calls, results)
	}
	return err
}

func (s *service) sustain(ctx context.Context, w io.Writer, opts options, guard *child) error {
	if err := guard.steady(ctx, 10, warmUp, func() {}); err != nil {
		return err
	}

	microsBefore, err := proc.CPUMicros(s.pid)
	if err != nil {
		return err
	}

	fmt.Fprintln(w, "second  calls  not yet in the ledger")
	began := time.Now()
	warm := guard.calls
	samples := make(chan int, 1)
	var sampler errgroup.Group
	sampler.Go(func() error { // beside the calls, so that it does not delay them
		for calls := range samples {
			u, err := s.usage(ctx)
			if err != nil {
				return err
			}

			// Each call is one entry.
			waiting := max(int64(calls)-u.entries, 0)
			fmt.Fprintf(w, "%6.0f %6d %6d\n", time.Since(began).Seconds(), calls-warm, waiting)
		}
		return nil
	})

	err = guard.steady(ctx, opts.rate, opts.duration, func() {
		if (guard.calls-warm)%(opts.rate*int(sampleEvery.Seconds())) == 0 && len(samples) == 0 {
			samples <- guard.calls
		}
	})

	took := time.Since(began)
	close(samples)
	if err := errors.Join(err, sampler.Wait()); err != nil {
		return err
	}

	microsAfter, err := proc.CPUMicros(s.pid)
	if err != nil {
		return err
	}

	slices.Sort(guard.begins)
	slices.Sort(guard.finishes)
	begin := phase{calls: int64(len(guard.begins)), waits: guard.begins, micros: microsAfter - microsBefore}
	finish := phase{waits: guard.finishes}
	_, err = fmt.Fprintf(w,
		"\n%d calls in one session, %.0f a second, %.2f ms of the service's CPU time each\n"+
			"begin   p50 %.2f ms, p99 %.2f ms until the answer\n"+
			"finish  p50 %.2f ms, p99 %.2f ms until the line is written\n",
		begin.calls, float64(begin.calls)/took.Seconds(), begin.cpuMillis(),
		begin.waitMillis(50), begin.waitMillis(99),
		finish.waitMillis(50), finish.waitMillis(99))
	return err
}
