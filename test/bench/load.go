package main

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/sdk/wire"
)

// load is a number of clients. Each sends its next request when the previous one is answered.
type load struct {
	Name       string `json:"name"`
	Clients    int    `json:"clients"`
	PerRequest int    `json:"per_request"` // proofs or puts
	Requests   int    `json:"requests"`    // in a round, by all clients together
	// Chained means that a request has the next steps of one session. Otherwise each of its proofs belongs to another
	// session. Only a region has sessions, so the other systems take no part.
	Chained bool `json:"chained,omitempty"`
	// OwnSDKs gives each client an instance of the system's Go SDK, and so one connection. Otherwise the clients share
	// [sharedSDKs] instances.
	OwnSDKs bool `json:"own_sdks,omitempty"`
	// AwaitsFinality makes a client wait for the certificate or block before its next request. Otherwise it continues
	// after the region's commit, or after CometBFT's mempool has admitted the transaction.
	AwaitsFinality bool `json:"awaits_finality,omitempty"`
	// AllRegions spreads the clients evenly over the regions. Otherwise they all use the first one. CometBFT's clients
	// are spread over its validators in either case.
	AllRegions bool  `json:"all_regions,omitempty"`
	Setup      setup `json:"setup"`
}

// setup says how the servers of a load run, and how clients reach them. Each setup gets new servers.
type setup string

const (
	setupPlain      setup = "plain"      // clients of the leader; inputs are private, and the index sleeps
	setupDefaults   setup = "defaults"   // the leader analyzes attached inputs, and keeps its call index
	setupFollower   setup = "follower"   // clients of a follower, over TLS
	setupFederation setup = "federation" // four regions with free text in the envelope, for --overload

	// Four or ten regions, of one or three voters. Their leaders work as in setupDefaults.
	setupFinality1  setup = "4x1"
	setupFinality3  setup = "4x3"
	setupFinality10 setup = "10x1"
)

// measuresFinality reports whether rates and latencies end at the certificate or block.
func (s setup) measuresFinality() bool { return slices.Contains(finalitySetups(), s) }

func finalitySetups() []setup { return []setup{setupFinality1, setupFinality3, setupFinality10} }

// regions returns the number of regions, and of CometBFT's validators. Four tolerate one that lies.
func (s setup) regions() int {
	switch {
	case s == setupFinality10:
		return 10
	case s == setupFederation, s.measuresFinality():
		return 4
	}
	return 1
}

// hasDefaults reports whether proofs have attachments, and the leader keeps its call index.
func (s setup) hasDefaults() bool { return s == setupDefaults || s.measuresFinality() }

// voters returns the number of voters in each region.
func (s setup) voters() int {
	if s == setupFinality1 || s == setupFinality10 {
		return 1
	}
	return votersCount
}

// operations returns the number of proofs or puts in a round.
func (l load) operations() float64 { return float64(l.Requests * l.PerRequest) }

// sdks returns the number of SDK instances.
func (l load) sdks() int {
	if l.OwnSDKs {
		return l.Clients
	}

	// Each region must get the same number.
	regions := l.Setup.regions()
	return min(l.Clients, (sharedSDKs+regions-1)/regions*regions)
}

// usesRecorder reports whether a region's clients are [talker]s.
func (l load) usesRecorder() bool { return l.Setup.hasDefaults() && l.PerRequest == 1 }

// turns returns how many conversations a client continues in turn. A real session takes one step in several seconds.
// One that is faster than the call index would share its transactions with itself, which is cheaper.
func (l load) turns() int { return max(8, 128/l.Clients) }

// sessions returns the number of sessions that one request continues.
func (l load) sessions() int {
	if l.Chained {
		return 1
	}
	return l.PerRequest
}

// media returns the content type of a request.
func (l load) media() string {
	if l.PerRequest > 1 {
		return wire.MediaNDJSON
	}
	return wire.MediaJSON
}

// clientsMax is the largest number of clients in a load.
const clientsMax = 256

// sharedSDKs is the number of SDK instances that clients share. etcd is fastest if several clients share one.
const sharedSDKs = 16

// busy reports whether there are enough concurrent operations to fill Tessera's batches. With fewer, the benchmark
// would measure its timer.
func (l load) busy() bool { return l.Clients*l.PerRequest >= clientsMax }

// loads returns the loads of the comparison. Their numbers of requests are only the first guess.
func loads() []load {
	const batch = wire.BatchLinesMax
	return []load{
		{Setup: setupPlain, Name: "1 client", Clients: 1, PerRequest: 1, Requests: 1000},
		{Setup: setupPlain, Name: "16 clients", Clients: 16, PerRequest: 1, Requests: 4000},
		{Setup: setupPlain, Name: "64 clients", Clients: 64, PerRequest: 1, Requests: 10_000},
		{Setup: setupPlain, Name: "256 clients", Clients: clientsMax, PerRequest: 1, Requests: 20_000},
		{
			Setup:      setupPlain,
			Name:       "256 connections",
			Clients:    clientsMax,
			PerRequest: 1,
			Requests:   10_000,
			OwnSDKs:    true,
		},
		{Setup: setupPlain, Name: "64 clients, 64 a request", Clients: 64, PerRequest: 64, Requests: 400},
		{
			Setup:      setupPlain,
			Name:       "many sessions, in batches",
			Clients:    16,
			PerRequest: batch,
			Requests:   80,
			Chained:    true,
		},
		{
			Setup:      setupPlain,
			Name:       "one session, in batches",
			Clients:    1,
			PerRequest: batch,
			Requests:   30,
			Chained:    true,
		},

		{Setup: setupDefaults, Name: "defaults and index, 1", Clients: 1, PerRequest: 1, Requests: 500},
		{Setup: setupDefaults, Name: "defaults and index, 64", Clients: 64, PerRequest: 1, Requests: 6000},
		{Setup: setupDefaults, Name: "defaults and index, 256", Clients: clientsMax, PerRequest: 1, Requests: 20_000},

		{Setup: setupFollower, Name: "follower over TLS, 256", Clients: clientsMax, PerRequest: 1, Requests: 20_000},
	}
}

// finalityLoads returns the loads of the comparison with CometBFT. Those of a real federation, which has clients in
// all regions, come first.
func finalityLoads(of setup) []load {
	const batch = 64

	// Ten or twelve voters on one machine need about as long for half as many.
	operations := 12_800
	if of != setupFinality1 {
		operations /= 2
	}

	list := []load{
		{Name: "all regions, 256 clients", Clients: clientsMax, PerRequest: 1, Requests: operations, AllRegions: true},
		{
			Name:           "all regions, 256 waiting",
			Clients:        clientsMax,
			PerRequest:     1,
			Requests:       12 * clientsMax,
			AwaitsFinality: true,
			AllRegions:     true,
		},
		{Name: "256 clients", Clients: clientsMax, PerRequest: 1, Requests: operations},
		{Name: "batches of 64", Clients: 16, PerRequest: batch, Requests: operations / batch},
		{Name: "256 waiting", Clients: clientsMax, PerRequest: 1, Requests: 12 * clientsMax, AwaitsFinality: true},
		{Name: "1 waiting", Clients: 1, PerRequest: 1, Requests: 200, AwaitsFinality: true},
	}
	for i := range list {
		list[i].Setup = of
		list[i].Name = string(of) + ", " + list[i].Name
	}
	return list
}

// measured is the result of one round of a load.
type measured struct {
	Seconds float64 `json:"seconds"`
	Rate    float64 `json:"per_second"` // proofs or puts
	P50     float64 `json:"p50_ms"`     // of a request
	P99     float64 `json:"p99_ms"`
	// ServerMicros and ClientMicros are the processor time for each proof or put, in microseconds, of all servers and
	// of all clients. If the machine also does other work, they are more reliable than rates.
	ServerMicros  float64 `json:"server_cpu_us"`
	ClientMicros  float64 `json:"client_cpu_us"`
	BusiestMicros float64 `json:"busiest_server_cpu_us"` // the part of ServerMicros that the busiest server needed
	// IndexLag is the last part of Seconds, in which the clients were done and the call index was catching up.
	IndexLag float64 `json:"index_lag_seconds"`
	// Behind is the time from the end of Seconds until every server had applied everything. It counts in the servers'
	// CPU time, but not in Rate.
	Behind float64 `json:"behind_seconds"`
}

// ask sends request number n for one of the clients.
type ask func(ctx context.Context, client, n int) error

// run sends all requests of a load. Each client takes the next one when it is free, so none is idle before the end.
func run(ctx context.Context, l load, ask ask) (measured, error) {
	clients, ctx := errgroup.WithContext(ctx)
	took := make([]time.Duration, l.Requests)
	var next atomic.Int64
	start := time.Now()
	for c := range l.Clients {
		clients.Go(func() error {
			for n := int(next.Add(1)) - 1; n < l.Requests && ctx.Err() == nil; n = int(next.Add(1)) - 1 {
				from := time.Now()
				if err := ask(ctx, c, n); err != nil {
					return fmt.Errorf("request %d of %q: %w", n, l.Name, err)
				}
				took[n] = time.Since(from)
			}
			return context.Cause(ctx)
		})
	}

	if err := clients.Wait(); err != nil {
		return measured{}, err
	}

	return summarize(l, time.Since(start), took), nil
}

// summarize returns the rate and latencies of a round. It sorts took, which has the latency of each request.
func summarize(l load, total time.Duration, took []time.Duration) measured {
	slices.Sort(took)
	return measured{
		Seconds: total.Seconds(), Rate: l.operations() / total.Seconds(),
		P50: millis(quantile(took, 50)), P99: millis(quantile(took, 99)),
	}
}

// quantile returns the smallest of the sorted values that is not exceeded by the given percentage of them.
func quantile(sorted []time.Duration, percent int) time.Duration {
	return sorted[max((len(sorted)*percent+99)/100, 1)-1]
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
