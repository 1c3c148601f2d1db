// Command service measures how many tool calls the `bizra up` service handles, and how many its region records.
//
// It drives only compiled binaries, so it can compare two commits on one machine. Each load uses a new, temporary bizra
// home directory, with the default constitution and higher quotas. A call is two Claude Code events, PreToolUse and
// PostToolUse. A run fails unless every call was allowed and the ledger records its result exactly once. With -guard it
// measures the SDK integration instead, and with -gateway the model gateway. It requires Linux.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/bizra/bizra/internal/procfs"
)

func main() {
	// A child of -gateway.
	if len(os.Args) == 4 && os.Args[1] == "serve" {
		fmt.Fprintln(os.Stderr, "bench:", serve(os.Args[2], os.Args[3]))
		os.Exit(1)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// options are the command line's options.
type options struct {
	programs, dir   string // folders
	record, corpus  string // a folder and a file
	liteLLM         string // program
	sessions, calls int
	rate            int
	duration        time.Duration
}

func parse(args []string, stderr io.Writer) (o options, err error) {
	f := flag.NewFlagSet("service", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&o.programs, "programs", "bin", "`folder` with bizra, bizra-hook and bizra-guard")
	f.StringVar(&o.dir, "dir", "",
		"`folder` on the disk to measure, with a short path, in which homes are made and removed again; default: the temporary folder")
	f.IntVar(&o.sessions, "sessions", 8, "sessions of the second load; the first has one")
	f.IntVar(&o.calls, "calls", 400, "calls through bizra-hook, and calls of the burst")
	f.DurationVar(&o.duration, "duration", 15*time.Second, "of the sustained load")
	f.IntVar(&o.rate, "guard", 0, "measure bizra-guard instead, at this number of `calls` a second")
	f.StringVar(&o.liteLLM, "gateway", "", "measure the gateway for models instead, beside this `program` of LiteLLM")
	f.StringVar(&o.record, "record", "", "measure only the index of calls, and leave their store in this new `folder`")
	f.StringVar(&o.corpus, "corpus", "../../guard/testdata/corpus.jsonl", "`file` with the calls for -record")
	if err := f.Parse(args); err != nil {
		return o, err
	}

	inRange := o.sessions >= 1 && o.sessions <= sessionsMax && o.calls >= callsMin && o.duration > 0
	if f.NArg() > 0 || !inRange {
		return o, fmt.Errorf(
			"want no arguments, 1 to %d sessions, %d calls or more and a duration above 0; -h lists the flags",
			sessionsMax, callsMin)
	}

	o.programs, err = filepath.Abs(o.programs)
	return o, err
}

const (
	callsMin    = 10  // enough to tell how many entries a call makes
	sessionsMax = 200 // so that those of both phases fit on one page of the node's list
)

func run(ctx context.Context, args []string, stdout, stderr io.Writer) error {
	opts, err := parse(args, stderr)
	if err != nil {
		return err
	}

	fmt.Fprintf(stdout, "%s, %d processors, programs of %s\n\n",
		procfs.Field("cpuinfo", "model name"), runtime.NumCPU(), opts.programs)
	if opts.liteLLM != "" {
		return withService(ctx, opts, func(s *service) error { return s.gateway(ctx, stdout, opts) })
	}
	if opts.record != "" {
		return withService(ctx, opts, func(s *service) error { return s.record(ctx, stdout, opts) })
	}
	if opts.rate > 0 {
		return withService(ctx, opts, func(s *service) error { return s.guard(ctx, stdout, opts) })
	}

	var hook phase
	err = withService(ctx, opts, func(s *service) (err error) {
		hook, err = s.measure(ctx, load{sessions: 1, calls: opts.calls, pause: hookPause, send: s.throughHook})
		return err
	})
	if err != nil {
		return err
	}

	fmt.Fprintf(stdout,
		"bizra-hook before a call, as a process: p50 %.1f ms, p99 %.1f ms (%d calls, with pauses of %v)\n\n",
		hook.waitMillis(50), hook.waitMillis(99), hook.calls, hookPause)
	t := tabwriter.NewWriter(stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "sessions\tanswered/s\tcpu ms\trecorded/s\tcpu ms\tentries\tbytes\tp50 ms\tp99 ms\t")
	for _, sessions := range slices.Compact([]int{1, opts.sessions}) {
		if err := withService(ctx, opts, func(s *service) error { return s.row(ctx, t, opts, sessions) }); err != nil {
			return err
		}
	}

	if err := t.Flush(); err != nil {
		return err
	}

	_, err = fmt.Fprintf(stdout, legend, opts.calls, opts.duration, behindMax)
	return err
}

const legend = `
answered/s  calls in a burst of %d, sent to hook.sock; the outbox may grow
recorded/s  calls for %v, until the last one is in the ledger; the sessions wait while %d calls are not recorded
cpu ms      of the service with its region, for one call of the load on its left, until it is recorded;
            entries and bytes are what the call takes of its agent's quota
p50, p99    the wait for the decision on hook.sock, under that load
`

// hookPause is the time between two calls through bizra-hook. The service keeps up with it, so fast and slow programs
// get the same load.
const hookPause = 40 * time.Millisecond

// row measures a burst and then a sustained load.
func (s *service) row(ctx context.Context, w io.Writer, o options, sessions int) error {
	burst, err := s.measure(ctx, load{
		sessions: sessions,
		calls:    max(o.calls, callsMin*sessions),
		send:     s.throughSocket,
	})
	if err != nil {
		return err
	}

	p, err := s.measure(ctx, load{
		sessions:       sessions,
		duration:       o.duration,
		entriesPerCall: (burst.entries + burst.calls/2) / burst.calls,
		send:           s.throughSocket,
	})
	if err != nil {
		return err
	}

	calls := float64(p.calls)
	_, err = fmt.Fprintf(w, "%d\t%.0f\t%.2f\t%.0f\t%.2f\t%.2f\t%.0f\t%.1f\t%.1f\t\n",
		sessions, float64(burst.calls)/burst.answered.Seconds(), burst.cpuMillis(),
		calls/p.recorded.Seconds(), p.cpuMillis(),
		float64(p.entries)/calls, float64(p.bytes)/calls, p.waitMillis(50), p.waitMillis(99))
	return err
}
