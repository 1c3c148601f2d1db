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
	"slices"
	"strings"
	"time"
)

func main() {
	if beServer(os.Args[1:]) {
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := compare(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// beServer returns false unless the first argument is the command of a measured server. Then it runs that server and
// exits.
func beServer(args []string) bool {
	commands := map[string]func(args []string) error{
		memberCommand: beMember, boundCommand: beBound, tesseraCommand: beTessera, cometCommand: beValidator,
	}
	if len(args) == 0 || commands[args[0]] == nil {
		return false
	}
	fmt.Fprintln(os.Stderr, "bench:", commands[args[0]](args[1:]))
	os.Exit(1)
	return true
}

// options are the command line's options.
type options struct {
	bizra  string // program
	dir    string // folder for the data of all systems
	rounds int
	only   string
	idle   time.Duration
	json   string // file
	flags  string // for every voter

	plot        string // file
	scale       float64
	overload    time.Duration
	certificate string // file with a TLS certificate and its key

	etcd, tessera, comet, bound bool // systems to measure too
}

func parse(args []string, stderr io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&o.bizra, "bizra", "../../bin/bizra", "the bizra `program`")
	f.StringVar(&o.dir, "dir", "", "`folder` on the disk to measure, in which homes are made and removed again; default: beside the program")
	f.IntVar(&o.rounds, "rounds", 3, "rounds that count; a short one before them does not")
	f.StringVar(&o.only, "only", "", "only loads whose name contains this `text`, or one of several that | separates")
	f.StringVar(&o.plot, "plot", "", "`file` for a plot of latency against rate, as SVG")
	f.DurationVar(&o.overload, "overload", 0, "instead of comparing, offer four regions twice what they can take for this long")
	f.Float64Var(&o.scale, "scale", 1, "factor for the number of requests in a round")
	f.BoolVar(&o.bound, "bound", false, "measure a server too that only verifies signatures")
	f.DurationVar(&o.idle, "idle", 20*time.Second, "how long the voters do nothing before their memory is read")
	f.StringVar(&o.json, "json", "", "`file` for everything that was measured, as JSON")
	f.StringVar(&o.flags, "flags", "", "further flags of every `bizra node`; {voter} stands for its number")
	f.BoolVar(&o.etcd, "etcd", true, "measure etcd too")
	f.BoolVar(&o.tessera, "tessera", false, "measure Tessera too, with loads that fill its batches")
	f.BoolVar(&o.comet, "cometbft", false, "measure CometBFT too, with loads that fill its blocks")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 || o.rounds < 0 || o.idle < 0 {
		return o, fmt.Errorf("arguments %q, rounds %d, idle %v: none, and 0 or more of both; -h lists the flags",
			f.Args(), o.rounds, o.idle)
	}
	if o.overload != 0 && o.overload < time.Second {
		return o, fmt.Errorf("--overload %v: it must be at least 1s", o.overload)
	}
	if o.dir == "" {
		o.dir = filepath.Dir(o.bizra)
	}
	return o, nil
}

// compare starts all systems, measures them in turns and writes the results.
func compare(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	o, err := parse(args, stderr)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(o.dir, "bench-")
	if err != nil {
		return fmt.Errorf("make a folder for the homes: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	if o.overload > 0 {
		return runOverload(ctx, o, filepath.Join(dir, "bizra"), stdout)
	}

	o.certificate = filepath.Join(dir, "tls.pem")
	if err := writeCertificate(o.certificate); err != nil {
		return fmt.Errorf("make a TLS certificate: %w", err)
	}

	var results report
	for _, s := range []setup{setupPlain, setupDefaults, setupFollower, setupFederation} {
		b := &bench{options: o, setup: s, log: stderr, report: &results}
		if err := b.run(ctx, filepath.Join(dir, string(s))); err != nil {
			return err
		}
	}

	results.finish()
	err = results.table(stdout)
	if o.json != "" {
		err = errors.Join(err, results.write(o.json))
	}
	if o.plot != "" {
		err = errors.Join(err, os.WriteFile(o.plot, []byte(results.plot()), 0o600))
	}
	return err
}

// selected returns the loads of a setup that the command line asks for.
func (o options) selected(of setup) (list []*compared) {
	for _, l := range loads() {
		matches := func(part string) bool { return strings.Contains(l.Name, part) }
		if l.Setup == of && slices.ContainsFunc(strings.Split(o.only, "|"), matches) {
			l.Requests = max(1, int(o.scale*float64(l.Requests)))
			list = append(list, &compared{load: l})
		}
	}
	return list
}

// bench measures one setup.
type bench struct {
	options options
	log     io.Writer
	region  *region
	systems []*entrant
	setup   setup
	report  *report
}

// run starts the systems, measures them, and stops them again.
func (b *bench) run(ctx context.Context, dir string) (err error) {
	selected := b.options.selected(b.setup)
	if len(selected) == 0 && b.setup != setupPlain { // that one also gives the memory of an idle voter
		return nil
	}

	defer b.close()
	if err := b.found(ctx, dir); err != nil {
		return err
	}

	if b.setup == setupPlain {
		b.report.describe(b.options, b.systems)
		b.report.IdleBytes, err = b.region.idle(ctx, b.options.idle)
		if err != nil {
			return err
		}
		fmt.Fprintf(b.log, "an idle voter takes %s of memory\n", mebibytes(b.report.IdleBytes))
	}

	b.report.Loads = append(b.report.Loads, selected...)
	return b.measure(ctx, selected)
}

// measure runs the rounds. The order of the systems alternates.
func (b *bench) measure(ctx context.Context, selected []*compared) error {
	for round := range b.options.rounds + 1 {
		for _, c := range selected {
			for _, s := range b.systems {
				if s.busyOnly && !c.busy() || c.Chained && s.name != "bizra" {
					continue
				}
				if err := b.take(ctx, s, c, round); err != nil {
					return err
				}
			}
		}
		slices.Reverse(b.systems)
	}
	return nil
}

// take measures one system in one round.
func (b *bench) take(ctx context.Context, s *entrant, c *compared, round int) error {
	l := c.load
	if round == 0 { // it only warms the servers up
		l.Requests = max(1, l.Requests/4)
	}

	m, err := timed(ctx, s, l, round)
	if err != nil {
		return fmt.Errorf("%s, round %d: %w", s.name, round, err)
	}
	fmt.Fprintf(b.log, "round %d  %-29s %-8s %9.0f/s  p50 %8.2f ms  p99 %8.2f ms  cpu %6.1f us of servers, %5.1f of clients; behind %.1f s\n",
		round, c.Name, s.name, m.Rate, m.P50, m.P99, m.ServerMicros, m.ClientMicros, m.Behind)
	if round > 0 {
		into := c.of(s.name)
		into.Rounds = append(into.Rounds, m)
	}
	return nil
}
