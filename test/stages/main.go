// Command stages measures the CPU time of each stage of a tool call, in one process without networking or Raft. It does
// a fixed amount of work, so its results can be compared even on a busy machine.
//
//	make bench WHAT=stages
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/pprof"

	"github.com/bizra/bizra/test/kit/workload"
)

const (
	sessions           = 256
	agents             = 64
	proofsPerCommand   = 128
	stepsPerCollection = 4
)

type options struct {
	steps         int
	stepsPerWrite int
	profile       string
	calls         string
}

func main() {
	var opts options
	flag.IntVar(&opts.steps, "steps", 28, "transitions of each session")
	flag.IntVar(&opts.stepsPerWrite, "index", 1, "transitions of each session in one transaction of the index")
	flag.StringVar(&opts.profile, "cpu-profile", "", "write a CPU profile to this `file`")
	flag.StringVar(&opts.calls, "calls", "", "`file` with lines of {tool, input, directories}; default: a sample")
	flag.Parse()

	// Idle threads and the garbage collector would be charged to whichever stage is running.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(-1)

	if err := run(context.Background(), os.Stdout, opts); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer, opts options) error {
	if opts.steps < 1 || opts.stepsPerWrite < 1 {
		return errors.New("--steps and --index must be at least 1")
	}

	calls, err := workload.LoadCalls(opts.calls)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "stages")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	leader, err := openLeader(ctx, dir, calls)
	if err != nil {
		return fmt.Errorf("create a region: %w", err)
	}

	var costs meter
	err = profiled(opts.profile, func() error { return measure(ctx, leader, &costs, opts) })
	if err := errors.Join(err, leader.close()); err != nil {
		return err
	}

	transitions := opts.steps * sessions
	costs.print(out, transitions)
	return leader.printSizes(out, transitions)
}

// measure takes the steps of all sessions.
func measure(ctx context.Context, leader *leader, costs *meter, opts options) error {
	opened := leader.machine.Size()
	for step := range opts.steps {
		for first := 0; first < sessions; first += proofsPerCommand {
			leader.commit(costs, leader.sessions[first:first+proofsPerCommand], step)
		}

		taken := step + 1
		if taken%opts.stepsPerWrite == 0 || taken == opts.steps {
			costs.run("pack", func() error { return leader.store.Tidy(ctx) })
			costs.run("index", func() error { return leader.index.catchUp(ctx, leader.machine) })
		}
		if taken%stepsPerCollection == 0 {
			costs.run("collect", func() error {
				runtime.GC()
				return nil
			})
		}
	}

	return leader.replay(ctx, costs, opened)
}

// profiled runs work, and writes its CPU profile unless path is empty.
func profiled(path string, work func() error) error {
	if path == "" {
		return work()
	}

	file, err := os.Create(path) //nolint:gosec // the user names the file
	if err != nil {
		return err
	}
	defer file.Close()

	if err := pprof.StartCPUProfile(file); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()

	return work()
}
