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
		memberCommand:  beMember,
		boundCommand:   beBound,
		tesseraCommand: beTessera,
		cometCommand:   beValidator,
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

	calls       string // file
	baseline    string // program
	finality    bool
	await       bool   // waiting clients send a second request
	fullNodes   bool   // CometBFT runs as many servers as bizra
	indexer     int    // see [region.indexer]
	plot        string // file
	scale       float64
	roundMin    time.Duration
	overload    time.Duration
	certificate string // file with a TLS certificate and its key

	etcd, tessera, comet, bound bool // systems to measure too
}

func parse(args []string, stderr io.Writer) (options, error) {
	var opts options
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.StringVar(&opts.bizra, "bizra", "../../bin/bizra", "the bizra `program`")
	flags.StringVar(&opts.baseline, "baseline", "",
		"another bizra `program`, such as an older build, that receives the same requests")
	flags.StringVar(&opts.calls, "calls", "",
		"`file` with the calls of the loads with defaults, as lines of {tool, input, directories}; default: a sample")
	flags.BoolVar(&opts.finality, "finality", false,
		"measure four or ten regions until attestation, instead of one until commit")
	flags.BoolVar(&opts.await, "await", false,
		"waiting clients request the attested receipt separately, instead of submitting with wait=attested")
	flags.StringVar(&opts.dir, "dir", "",
		"`folder` on the disk to measure, in which homes are made and removed again; default: beside the program")
	flags.IntVar(&opts.rounds, "rounds", 3, "rounds that count; a short one before them does not")
	flags.StringVar(&opts.only, "only", "",
		"only loads whose name contains this `text`, or one of several that | separates")
	flags.StringVar(&opts.plot, "plot", "", "`file` for a plot of latency and CPU time against rate, as SVG")
	flags.DurationVar(&opts.overload, "overload", 0,
		"instead of comparing, offer four regions twice what they can take for this long")
	flags.Float64Var(&opts.scale, "scale", 1, "factor for the number of requests in the first round")
	flags.DurationVar(&opts.roundMin, "round", 15*time.Second, "repeat a shorter round with more requests")
	flags.BoolVar(&opts.bound, "bound", false, "measure a server too that only verifies signatures")
	flags.DurationVar(&opts.idle, "idle", 20*time.Second,
		"how long the voters do nothing while their idle cost is measured")
	flags.StringVar(&opts.json, "json", "", "`file` for everything that was measured, as JSON")
	flags.StringVar(&opts.flags, "flags", "", "further flags of every `bizra node`; {voter} stands for its number")
	flags.BoolVar(&opts.etcd, "etcd", true, "measure etcd too")
	flags.BoolVar(&opts.tessera, "tessera", false, "measure Tessera too, with loads that fill its batches")
	flags.BoolVar(&opts.comet, "cometbft", true, "with --finality, measure CometBFT too")
	flags.BoolVar(&opts.fullNodes, "full-nodes", false,
		"add full nodes to CometBFT's validators, so that both systems keep the same number of copies")
	flags.IntVar(&opts.indexer, "indexer", 0, "the voter that keeps the call index: 0 for the leader, 1 for a follower")
	if err := flags.Parse(args); err != nil {
		return opts, err
	}
	if flags.NArg() > 0 || opts.rounds < 0 || opts.idle < 0 {
		return opts, fmt.Errorf("arguments %q, rounds %d, idle %v: none, and 0 or more of both; -h lists the flags",
			flags.Args(), opts.rounds, opts.idle)
	}
	if opts.overload != 0 && opts.overload < time.Second {
		return opts, fmt.Errorf("--overload %v: it must be at least 1s", opts.overload)
	}
	if opts.dir == "" {
		opts.dir = filepath.Dir(opts.bizra)
	}
	return opts, nil
}

// compare starts all systems, measures them in turns and writes the results.
func compare(ctx context.Context, args []string, stdout, stderr io.Writer) (err error) {
	opts, err := parse(args, stderr)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(opts.dir, "bench-")
	if err != nil {
		return fmt.Errorf("make a folder for the homes: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	if opts.overload > 0 {
		return runOverload(ctx, opts, filepath.Join(dir, "bizra"), stdout)
	}

	opts.certificate = filepath.Join(dir, "tls.pem")
	if err := writeCertificate(opts.certificate); err != nil {
		return fmt.Errorf("make a TLS certificate: %w", err)
	}

	var results report
	for _, s := range opts.setups() {
		b := &bench{options: opts, setup: s, log: stderr, report: &results}
		if err := b.run(ctx, filepath.Join(dir, string(s))); err != nil {
			return err
		}
	}

	results.finish()
	err = results.table(stdout)
	if opts.json != "" {
		err = errors.Join(err, results.write(opts.json))
	}
	if opts.plot != "" {
		err = errors.Join(err, os.WriteFile(opts.plot, []byte(results.plot()), 0o600))
	}
	return err
}

// setups returns the setups with a selected load. Without any, it returns the one that gives an idle voter's memory.
func (o options) setups() []setup {
	list := []setup{setupPlain, setupDefaults, setupFollower}
	if o.finality {
		list = finalitySetups()
	}

	list = slices.DeleteFunc(list, func(s setup) bool { return len(o.selected(s)) == 0 })
	if len(list) == 0 {
		return []setup{setupPlain}
	}
	return list
}

// selected returns the loads of a setup that the command line asks for.
func (o options) selected(of setup) (list []*compared) {
	all := loads()
	if of.measuresFinality() {
		all = finalityLoads(of)
	}

	for _, l := range all {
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
	bizra   *federation // the current build
	systems []*entrant
	setup   setup
	report  *report

	requests map[[2]string]int // that make a round long enough, by system and load
}

// run starts the systems, measures them, and stops them again.
func (b *bench) run(ctx context.Context, dir string) (err error) {
	defer b.close()
	if err := b.found(ctx, dir); err != nil {
		return err
	}

	// The first setup has all systems of the later ones.
	if len(b.report.Workloads) == 0 {
		b.report.describe(b.options, b.systems)
	}

	if b.setup == setupPlain {
		b.report.Idle, err = b.bizra.regions[0].idle(ctx, b.options.idle)
		if err != nil {
			return err
		}
		fmt.Fprintln(b.log, b.report.Idle)
	}

	selected := b.options.selected(b.setup)
	b.report.Loads = append(b.report.Loads, selected...)
	return b.measure(ctx, selected)
}

// measure runs the rounds. The order of the systems alternates.
func (b *bench) measure(ctx context.Context, selected []*compared) error {
	b.requests = map[[2]string]int{}
	for round := range b.options.rounds + 1 {
		for _, c := range selected {
			for _, s := range b.systems {
				tooLight := s.busyOnly && !c.busy()
				needsSessions := c.Chained && !isRegion(s.name)
				nothingToWarm := s.oneRound && round == 0
				if tooLight || needsSessions || nothingToWarm {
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

// timeLongEnough repeats a round with more requests until it lasts [options.roundMin]. A round ends at a checkpoint or
// a block, and the wait for that would distort a short one.
func (b *bench) timeLongEnough(ctx context.Context, s *entrant, work load, round int) (measured, error) {
	const margin = 1.15
	key := [2]string{s.name, work.Name}
	for {
		if round > 0 {
			work.Requests = max(work.Requests, b.requests[key])
		}

		m, err := timed(ctx, s.system, work, round)
		if s.oneRound {
			s.close()
		}
		if err != nil {
			return m, err
		}

		b.requests[key] = int(float64(work.Requests) * margin * b.options.roundMin.Seconds() / m.Seconds)
		if round == 0 || m.Seconds >= b.options.roundMin.Seconds() {
			return m, nil
		}
	}
}

// take measures one system in one round.
func (b *bench) take(ctx context.Context, s *entrant, c *compared, round int) error {
	l := c.load

	// It only warms the servers up.
	if round == 0 {
		l.Requests = max(1, l.Requests/4)
	}

	m, err := b.timeLongEnough(ctx, s, l, round)
	if err != nil {
		return fmt.Errorf("%s, round %d: %w", s.name, round, err)
	}
	fmt.Fprintf(b.log,
		"round %d  %-30s %-8s %6.0f/s  busiest %5.0f µs  p50 %8.2f ms  p99 %8.2f ms  index lag %.2f s\n",
		round, c.Name, s.name, m.Rate, m.BusiestMicros, m.P50, m.P99, m.IndexLag)
	if round > 0 {
		into := c.of(s.name)
		into.Rounds = append(into.Rounds, m)
	}
	return nil
}
