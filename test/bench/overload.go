package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/internal/procfs"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

const (
	sessionProofs    = 128 // in one request of an overload
	capacityRequests = 200
	overloadLines    = 10
)

// overload sends whole sessions to all regions of a federation. Its clients neither wait for each other nor repeat a
// request, so refusals do not slow them down.
type overload struct {
	*federation
	signing chan struct{} // limits the requests that are being signed
	cpu     cpuMeter      // of all voters, since the last line of output

	// The counts are of proofs, since the last line of output.
	offered, accepted atomic.Int64
	throttled         atomic.Int64 // got 429 with a time
	failed            atomic.Int64 // got anything else
	firstFailure      atomic.Pointer[error]
}

// runOverload measures what a federation can attest, and then offers it twice that.
func runOverload(ctx context.Context, o options, dir string, out io.Writer) error {
	started, err := startFederation(ctx, o, setupFederation, dir)
	if err != nil {
		return err
	}
	defer started.close()

	test := &overload{
		federation: started,
		signing:    make(chan struct{}, runtime.GOMAXPROCS(0)),
		cpu:        cpuMeter{pids: started.pids()},
	}
	capacity, cost, err := test.capacity(ctx)
	if err != nil {
		return err
	}

	fmt.Fprintf(out, "%d regions attest %.0f proofs a second together, and each costs the busiest voter %.0f µs.\n",
		len(test.regions), capacity, cost.busiest)
	fmt.Fprintf(out, "They get twice that rate for %v. CPU time is per accepted proof.\n", o.overload)
	fmt.Fprintln(out,
		"seconds  offered/s  accepted/s  busiest µs  429 with a time/s  other/s  not attested  largest voter")
	if err := test.offer(ctx, 2*capacity, o.overload, out); err != nil {
		return err
	}

	if failure := test.firstFailure.Load(); failure != nil {
		return fmt.Errorf("some proofs got neither a receipt nor 429 with a time; the first: %w", *failure)
	}
	return nil
}

// capacity returns the proofs a second that the regions commit and attest, and their cost.
func (o *overload) capacity(ctx context.Context) (rate float64, cost cpuCost, err error) {
	if err := o.cpu.reset(); err != nil {
		return 0, cost, err
	}

	began := time.Now()
	var clients errgroup.Group
	clients.SetLimit(2 * len(o.regions))
	for n := range capacityRequests {
		clients.Go(func() error { return o.send(ctx, n) })
	}
	if err := clients.Wait(); err != nil {
		return 0, cost, err
	}

	err = await(ctx, "all entries to be attested", func(ctx context.Context) error {
		waiting, err := o.unattested(ctx)
		if waiting > 0 {
			return fmt.Errorf("%d are not", waiting)
		}
		return err
	})
	if err != nil {
		return 0, cost, err
	}

	o.offered.Store(0)
	o.throttled.Store(0)
	accepted, cost, err := o.takeAccepted()
	return accepted / time.Since(began).Seconds(), cost, err
}

// takeAccepted returns the number of accepted proofs and their cost, and resets both.
func (o *overload) takeAccepted() (proofs float64, cost cpuCost, err error) {
	proofs = float64(o.accepted.Swap(0))
	cost, err = o.cpu.read(proofs)
	return proofs, cost, errors.Join(err, o.cpu.reset())
}

// offer sends proofs at a rate per second, and prints what becomes of them.
func (o *overload) offer(ctx context.Context, rate float64, duration time.Duration, out io.Writer) error {
	var requests sync.WaitGroup
	defer requests.Wait()

	began := time.Now()
	interval := time.Duration(sessionProofs / rate * float64(time.Second))
	lines := time.NewTicker(duration / overloadLines)
	defer lines.Stop()

	for sent, printed := 0, 0; printed < overloadLines; {
		// A late request does not delay the next one.
		due := began.Add(time.Duration(sent) * interval)
		select {
		case <-time.After(time.Until(due)):
			number := sent
			requests.Go(func() { o.fail(o.send(ctx, number), sessionProofs) })
			sent++
		case <-lines.C:
			if err := o.printLine(ctx, out, time.Since(began), duration/overloadLines); err != nil {
				return err
			}
			printed++
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// send signs and submits request number n. The regions, their voters and their agents take turns.
func (o *overload) send(ctx context.Context, n int) error {
	region := o.regions[n%len(o.regions)]
	turn := n / len(o.regions)

	// Many signing goroutines would keep a request from sending its header, until the node closes the connection.
	o.signing <- struct{}{}
	envelopes, err := signSession(region.agent(turn))
	<-o.signing
	if err != nil {
		return err
	}

	o.offered.Add(sessionProofs)
	results, err := region.clients[turn%votersCount].SubmitAll(ctx, envelopes)
	if problem, ok := errors.AsType[*wire.Problem](err); ok && problem.Status == http.StatusTooManyRequests {
		o.throttled.Add(sessionProofs)
		return nil
	}

	for i, result := range results {
		// The steps after one that was not accepted lack their parent, so they count like that one.
		if refusal := result.Err(); refusal != nil {
			o.fail(refusal, int64(len(results)-i))
			break
		}
		o.accepted.Add(1)
	}
	return err
}

// requireRetryAfter is a transport that turns a 429 without a time into an error.
type requireRetryAfter struct{ next http.RoundTripper }

func (t requireRetryAfter) RoundTrip(request *http.Request) (*http.Response, error) {
	answer, err := t.next.RoundTrip(request)
	if err == nil && answer.StatusCode == http.StatusTooManyRequests && answer.Header.Get("Retry-After") == "" {
		return nil, errors.Join(errors.New("the answer is 429 without Retry-After"), answer.Body.Close())
	}
	return answer, err
}

// fail counts proofs as failed, unless err is nil.
func (o *overload) fail(err error, proofs int64) {
	if err != nil {
		o.failed.Add(proofs)
		o.firstFailure.CompareAndSwap(nil, &err)
	}
}

// signSession returns the proofs of a new session.
func signSession(agent *workload.Agent) ([][]byte, error) {
	id := sessionIDs(rand.Text(), 1)[0]
	step := workload.OpenStep(agent.Known.Region, id)

	envelopes := make([][]byte, sessionProofs)
	for i := range envelopes {
		env, err := agent.Sign(step)
		if err != nil {
			return nil, err
		}
		envelopes[i] = env.Canonical()
		step = workload.CallStep(id, i, fmt.Sprintf("%x", env.Digest()))
	}
	return envelopes, nil
}

// unattested returns the number of entries in all regions that no certificate covers.
func (o *overload) unattested(ctx context.Context) (entries int64, err error) {
	for _, region := range o.regions {
		status, err := region.clients[region.leader].Status(ctx)
		if err != nil {
			return 0, err
		}
		entries += status.Ledger.Size - status.Attestation.Attested
	}
	return entries, nil
}

func (o *overload) printLine(ctx context.Context, out io.Writer, at, period time.Duration) error {
	waiting, err := o.unattested(ctx)
	if err != nil {
		return err
	}

	// Pages of mapped files are left out, because the system can take them back.
	var memory int64
	for _, pid := range o.pids() {
		memory = max(memory, procfs.Bytes(fmt.Sprintf("%d/status", pid), "RssAnon"))
	}

	accepted, cost, err := o.takeAccepted()
	if err != nil {
		return err
	}

	// Without an accepted proof, there is no cost per proof.
	busiest := "-"
	if accepted > 0 {
		busiest = fmt.Sprintf("%.0f", cost.busiest)
	}

	rate := func(count *atomic.Int64) float64 { return float64(count.Swap(0)) / period.Seconds() }
	_, err = fmt.Fprintf(out, "%7.0f %10.0f %11.0f %11s %18.0f %8.0f %13d %14s\n", at.Seconds(),
		rate(&o.offered), accepted/period.Seconds(), busiest, rate(&o.throttled), rate(&o.failed),
		waiting, mebibytes(memory))
	return err
}
