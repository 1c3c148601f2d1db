package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/newfederation"
	"github.com/bizra/bizra/test/kit/workload"
)

// federation is one build of bizra as a measured system. It has one region or four.
type federation struct {
	setup   setup
	await   bool // see --await
	regions []*region
	calls   workload.Calls // nil if inputs are private
	asked   int            // clients of all rounds so far

	sdks     []*client.Client // of the current round
	receipts []receipt        // of the current round, by request
}

// receipt is what a client knows after a request has returned.
type receipt struct {
	region    *region
	lastEntry int64 // the highest ledger index of the request's proofs
	at        time.Time
}

// writeFederation gives the federation the default constitution of the program, which may be an earlier release.
func writeFederation(ctx context.Context, bizra, dir string, regions []string, voters int) error {
	law, err := exec.CommandContext(ctx, bizra, "constitution", "show", "--default").Output()
	if err != nil {
		return err
	}

	file := dir + ".yaml"
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, law, 0o600)); err != nil {
		return err
	}
	return newfederation.Run("--name", "bench", "--region-names", strings.Join(regions, ","),
		"--voters", fmt.Sprint(voters), "--constitution", file, "--out", dir)
}

// startFederation creates a federation in a directory, starts its voters and waits until they can serve.
func startFederation(ctx context.Context, opts options, kind setup, dir string) (_ *federation, err error) {
	names := strings.Split("abcdefghij", "")[:kind.regions()]

	if err := writeFederation(ctx, opts.bizra, dir, names, kind.voters()); err != nil {
		return nil, fmt.Errorf("make a federation: %w", err)
	}

	started := &federation{setup: kind, await: opts.await}
	if kind.hasDefaults() {
		if started.calls, err = workload.LoadCalls(opts.calls); err != nil {
			return nil, err
		}
	}

	for _, name := range names {
		started.regions = append(started.regions, &region{name: name, setup: kind, indexer: opts.indexer})
	}
	defer func() {
		if err != nil {
			started.close()
		}
	}()

	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	var join []string // the first voter of each region so far
	for _, r := range started.regions {
		for i := range kind.voters() {
			if err := r.startVoter(ctx, opts, dir, join); err != nil {
				return nil, err
			}
			if i == 0 {
				join = append(join, r.ready[0].Address)
			}
		}
	}

	for _, r := range started.regions {
		if err := r.findLeader(ctx); err != nil {
			return nil, err
		}
		if err := r.register(ctx, filepath.Join(dir, "operators", r.name+".key")); err != nil {
			return nil, err
		}
	}
	return started, nil
}

// ask opens the sessions of each client. Its requests then continue them in turn.
func (f *federation) ask(ctx context.Context, work load, _ int) (_ ask, err error) {
	for _, r := range f.regions {
		if err := r.findLeader(ctx); err != nil {
			return nil, err
		}
	}

	if work.usesRecorder() {
		return f.askWithRecorders(ctx, work)
	}

	callers := make([]caller, work.Clients)
	for c := range callers {
		// The numbers continue across rounds, because one agent for all rounds would use up its quota for a minute.
		if callers[c], err = f.regionOf(work, c).openSessions(ctx, work, f.calls, f.asked+c); err != nil {
			return nil, err
		}
	}
	f.asked += work.Clients

	if err := f.settle(ctx); err != nil {
		return nil, err
	}
	if err := f.connect(ctx, work); err != nil {
		return nil, err
	}

	f.receipts = make([]receipt, work.Requests)
	return func(ctx context.Context, c, n int) error {
		sdk := f.sdks[c%len(f.sdks)]
		last, attested, err := callers[c].step(ctx, sdk, work)
		if err == nil && work.AwaitsFinality && !attested {
			_, err = sdk.Await(ctx, fmt.Sprint(last), outcome.FinalityAttested)
		}
		if err != nil {
			return err
		}

		home := f.regionOf(work, c)
		home.entries.Add(int64(work.PerRequest))
		f.receipts[n] = receipt{region: home, lastEntry: last, at: time.Now()}
		return nil
	}, nil
}

// askWithRecorders is [federation.ask] for clients that use [client.Recorder.Do].
func (f *federation) askWithRecorders(ctx context.Context, work load) (ask, error) {
	if err := f.connect(ctx, work); err != nil {
		return nil, err
	}

	// A first call reports no result, so it is cheaper. These must not all be first calls.
	talkers := make([]talker, work.Clients*work.turns())
	opening := load{Name: "opening", Clients: min(len(talkers), clientsMax), Requests: len(talkers)}
	_, err := run(ctx, opening, func(ctx context.Context, _, n int) (err error) {
		c := n % work.Clients
		t := &talkers[n]
		*t = talker{region: f.regionOf(work, c), sdk: f.sdks[c%len(f.sdks)], calls: f.calls}
		t.name = fmt.Sprint(f.asked + n)
		if err = t.begin(ctx); err == nil {
			_, err = t.call(ctx)
		}
		return err
	})
	f.asked += len(talkers)
	if err != nil {
		return nil, err
	}

	f.receipts = make([]receipt, work.Requests)
	sent := make([]int, work.Clients)
	return func(ctx context.Context, c, n int) error {
		t := &talkers[sent[c]%work.turns()*work.Clients+c]
		sent[c]++

		got, err := t.call(ctx)
		if err == nil && work.AwaitsFinality && got.Finality != outcome.FinalityAttested {
			_, err = t.sdk.Await(ctx, got.Digest, outcome.FinalityAttested)
		}
		if err != nil {
			return err
		}

		f.receipts[n] = receipt{region: t.region, lastEntry: *got.Index, at: time.Now()}
		return t.moveOn(ctx)
	}, f.settle(ctx)
}

// regionsWithClients returns the regions that receive a load.
func (f *federation) regionsWithClients(work load) []*region {
	if work.AllRegions {
		return f.regions
	}
	return f.regions[:1]
}

// regionOf returns the region of a client. Clients that share an SDK instance must share its region.
func (f *federation) regionOf(work load, client int) *region {
	regions := f.regionsWithClients(work)
	sdk := client % work.sdks()
	return regions[sdk%len(regions)]
}

// clientConfig returns the SDK's default settings, except that retries are limited by time. A saturated region
// can throttle the same request until the default number of retries is used up. The retries count as latency.
func clientConfig(url string) client.Config {
	return client.Config{URLs: []string{url}, RetriesMax: math.MaxInt, RetryFor: patience}
}

// connect replaces the SDK instances and event streams of the previous round.
func (f *federation) connect(ctx context.Context, work load) error {
	f.disconnect()

	for c := range work.sdks() {
		cfg := clientConfig(f.regionOf(work, c).clientURL())
		cfg.WaitAttested = work.AwaitsFinality && !f.await

		sdk, err := client.New(cfg)
		if err != nil {
			return err
		}
		f.sdks = append(f.sdks, sdk)
	}

	if f.setup.measuresFinality() && !work.AwaitsFinality {
		for _, r := range f.regionsWithClients(work) {
			r.watchCertificates(ctx)
		}
	}
	return nil
}

func (f *federation) disconnect() {
	for _, r := range f.regions {
		r.stopWatching()
	}
	for _, sdk := range f.sdks {
		sdk.Close()
	}
	f.sdks = nil
}

func (f *federation) awaitFinal(ctx context.Context, n int) (time.Time, error) {
	got := f.receipts[n]

	// No stream is open for waiting clients, whose requests return only with the certificate.
	if got.region.certificates == nil {
		return got.at, nil
	}
	return got.region.certificates.await(ctx, got.lastEntry)
}

// awaitIndex waits until each leader's call index has its whole ledger. It returns at once if the setup has no index.
func (f *federation) awaitIndex(ctx context.Context) error {
	if !f.setup.hasDefaults() {
		return nil
	}

	for _, r := range f.regions {
		if err := await(ctx, "the index of region "+r.name+" to have every entry", r.checkIndex); err != nil {
			return err
		}
	}
	return nil
}

// settle waits until the servers have done all work for the acknowledged entries.
func (f *federation) settle(ctx context.Context) error {
	for _, r := range f.regions {
		check := func(ctx context.Context) error { return r.checkVoters(ctx, f.regions) }
		if err := await(ctx, "the voters of region "+r.name+" to have every entry", check); err != nil {
			return err
		}
	}
	return f.awaitIndex(ctx)
}

func (f *federation) pids() (pids []int) {
	for _, r := range f.regions {
		for _, voter := range r.voters {
			pids = append(pids, voter.PID())
		}
	}
	return pids
}

func (f *federation) close() {
	f.disconnect()
	for _, r := range f.regions {
		r.close()
	}
}
