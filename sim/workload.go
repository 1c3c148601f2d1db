package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

const (
	receiptTimeout = 10 * time.Second // how long an agent waits for its receipt, in virtual time

	// One proof in this many is a bad one, or a trade. The others belong to sessions.
	badEvery         = 20
	tradeEvery       = 10
	tradeEveryMarket = 2 // with [Workload.Trading]

	// clockErrorMax is how wrong a region's clock may be without an effect on the gates. It is half of their window for
	// timestamps.
	clockErrorMax = time.Minute
)

// applyDefaultGovernance gives a federation the default constitution, and each region a market.
func applyDefaultGovernance(d *federation.Document) {
	fsmtest.DefaultRules(d)
	addWorkloadMarkets(d)
}

// work runs the workload.
type work struct {
	world       *testbed
	plan        Plan
	draw        *rand.Rand
	clocksWrong bool           // the plan sets clocks wrong by more than clockErrorMax
	wg          sync.WaitGroup // pending submissions
	ahead       int            // calls of submit whose proofs were already sent with a chain
	leaps       int            // see [work.endEpoch]

	mu          sync.Mutex           // guards the fields below, and the agent groups
	agentGroups []*agentGroup        // of the regions that have work
	sent        int                  // proofs
	bad         int                  // of them that were due to be bad
	gateTurn    int                  // index of the gate to try next
	open        int                  // pending submissions
	second      time.Duration        // of the workload, in which the last proof was submitted
	working     map[*agentGroup]bool // that received a proof in that second
	atOnce      []int                // number of regions that received a proof, for each second with a proof
}

// tally counts the proofs of one region. Regions are counted apart, because any of them may turn out to be a Byzantine
// region.
type tally struct {
	proofs   report.Proofs  // without the counts that follow from acked
	refused  map[string]int // by gate
	sentAt   []time.Time    // of each proof
	acked    []timedProof
	requests []request       // in the order of their responses
	waited   []time.Duration // by each request, until its node had the certificate
	due      int             // calls of submit
	dueBad   int             // calls of submit that were used for bad proofs and declined trades
}

// timeouts returns a time for each proof without a response. That is the whole timeout, even if its node failed sooner.
func (t *tally) timeouts() []time.Duration {
	return slices.Repeat([]time.Duration{receiptTimeout}, t.proofs.Failed)
}

// request is a request whose proofs were all accepted, or one that failed. A response that denies a proof for a valid
// reason shows neither an outage nor its end, so it is not kept.
type request struct {
	timedProof     // the last one; if it failed, only the times are set
	proofs     int // calls of submit that it stands for
	failed     bool
}

// timedProof is an acknowledged proof of the workload.
type timedProof struct {
	region    string
	index     int64
	purpose   purpose
	submitted time.Time
	took      time.Duration // until the receipt
}

func newWork(w *testbed, p Plan) *work {
	k := &work{world: w, plan: p, draw: rand.New(rand.NewPCG(p.Config.Seed, 1))} //nolint:gosec // not a secret
	k.gateTurn = p.Work.firstGate
	k.clocksWrong = slices.ContainsFunc(p.Faults, func(f Planned) bool {
		return f.Fault.Name() == "clock-skew" && f.Fault.cfg.Delay.Abs() > clockErrorMax
	})
	for _, region := range w.Regions()[:p.workingRegionCount()] {
		c := newAgentGroup(w, region, p.countAgents(), k.draw.Uint64())
		c.tally.refused = map[string]int{}
		k.agentGroups = append(k.agentGroups, c)
	}
	return k
}

// prepare registers the agents and gives them licenses. These proofs are not counted.
func (k *work) prepare(ctx context.Context) error {
	errs := make([]error, len(k.agentGroups))
	for i, c := range k.agentGroups {
		k.wg.Go(func() { errs[i] = c.prepare(ctx) })
	}
	k.wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}

	// Only a run that is long enough to try every gate has these agents.
	if k.plan.proofCount() < badEvery*len(gates()) || k.plan.Work.firstGate != 0 || k.clocksWrong {
		return nil
	}
	if err := runShop(ctx, k.agentGroups[0]); err != nil {
		return err
	}
	return k.prepareRunaway(ctx)
}

// submit is called once for each proof of the workload. It sends a request to a running node of the region whose turn
// it is. If the request is a chain of several proofs, the calls for the others do nothing.
func (k *work) submit(ctx context.Context, at time.Duration) {
	if k.ahead > 0 {
		k.ahead--
		return
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	group := k.agentGroups[int(at/k.plan.turnDuration())%len(k.agentGroups)]

	// The agent needed a receipt, even if its region has no node left to ask.
	if len(k.world.RunningIn(group.region)) == 0 {
		group.tally.sentAt = append(group.tally.sentAt, time.Now())
		group.tally.due++
		group.tally.recordFailure(time.Now(), 1, 1)
		return
	}

	k.sent++
	k.countRegion(group, at)

	job := k.nextJob(group)
	room := k.requestCapacity(at)
	proofs := len(job.nextProofs(room))
	k.sent += proofs - 1

	// The request stands for this many calls of submit. One that is sent again can be longer than the room.
	due := min(proofs, room)
	k.ahead = due - 1
	group.tally.due += due
	k.startRequest(ctx, group, job, due)
}

// submitExtra sends the next step of a session after the workload has ended, if the region has a running node.
func (k *work) submitExtra(ctx context.Context, group *agentGroup) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if len(k.world.RunningIn(group.region)) == 0 {
		return
	}
	if k.world.Config.Prunes {
		group.dropExpiring()
	}

	job := group.nextSession()
	job.nextProofs(1)
	k.startRequest(ctx, group, job, 0)
}

// startRequest sends the pending proofs of a job to a running node, in the background. They stand for due calls of
// submit. The caller holds k.mu.
func (k *work) startRequest(ctx context.Context, group *agentGroup, job *job, due int) {
	up := k.world.RunningIn(group.region)
	target := up[k.draw.IntN(len(up))]
	running := target.Running()
	sent := job.pending
	submitted := time.Now()
	t := &group.tally
	t.sentAt = append(t.sentAt, slices.Repeat([]time.Time{submitted}, len(sent))...)
	k.open++

	k.wg.Go(func() {
		outcomes, err := k.send(ctx, running, sent)
		k.mu.Lock()
		defer k.mu.Unlock()

		k.open--
		if err != nil {
			t.recordFailure(submitted, len(sent), due)
			group.urgent.push(job) // the same bytes again, so that each proof takes effect only once
			return
		}
		if sent[0].gate != "" {
			t.dueBad += due
		}

		ackedBefore, failedBefore := len(t.acked), t.proofs.Failed
		for i, follows := range group.handleResults(job, outcomes) {
			if follows {
				t.proofs.Failed++
			} else {
				k.recordResult(t, target, sent[i], submitted, &outcomes[i])
			}
		}

		switch acked := t.acked[ackedBefore:]; {
		case len(acked) == len(sent):
			last := acked[len(acked)-1]
			t.requests = append(t.requests, request{timedProof: last, proofs: due})
			if k.plan.Work.Waiting {
				k.awaitAttested(ctx, running, t, last)
			}
		case k.clocksWrong && t.proofs.Failed > failedBefore:
			t.recordFailure(submitted, 0, due) // the region denies current timestamps
		case target.IsByzantine():
			// [report.TruncateRequests] drops this failure, unless the request was overdue before the region's lie.
			t.recordFailure(submitted, 0, due)
		}
	})
}

// recordFailure records a request that has failed now. It stands for due calls of submit, and has that many proofs
// which are not counted as failed yet.
func (t *tally) recordFailure(submitted time.Time, proofs, due int) {
	t.proofs.Failed += proofs
	times := timedProof{submitted: submitted, took: time.Since(submitted)}
	t.requests = append(t.requests, request{timedProof: times, proofs: due, failed: true})
}

func (k *work) send(ctx context.Context, to *node.Node, proofs []*proof) ([]submit.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, receiptTimeout)
	defer cancel()

	if k.plan.Work.Waiting {
		ctx = submit.WithWaitingClient(ctx)
	}
	return to.Submit(ctx, submissions(proofs))
}

// requestCapacity returns how many proofs a request may have now. A chain ends before the next trade is due, and with
// its region's turn. It stands for at most a second of work, so that outages are measured that exactly.
func (k *work) requestCapacity(at time.Duration) int {
	left := min(k.plan.turnDuration()-at%k.plan.turnDuration(), k.plan.Work.Duration-at, time.Second)
	untilTrade := k.tradeEvery() - 1 - k.sent%k.tradeEvery()
	return max(1, min(untilTrade, int(left*time.Duration(k.plan.Work.Rate)/time.Second)))
}

func (k *work) tradeEvery() int {
	if k.plan.Work.Trading {
		return tradeEveryMarket
	}
	return tradeEvery
}

// nextJob returns the job that sends a region's next request.
func (k *work) nextJob(group *agentGroup) *job {
	if k.world.Config.Prunes {
		group.dropExpiring()
	}
	if j := group.urgent.pop(); j != nil {
		return j
	}

	// A bad proof is due in the middle of each series of badEvery proofs. Those that an outage has displaced are left
	// out, because a burst of them would hide the end of the outage.
	if due := (k.sent + badEvery/2) / badEvery; k.bad < due {
		all := gates()
		for i := range all { // the gates take turns; one that cannot be tried now is left out
			turn := (k.gateTurn + i) % len(all)
			if j := group.newOffenseJob(&all[turn], k.clocksWrong); j != nil {
				k.bad = due
				k.gateTurn = turn + 1
				group.tally.proofs.Bad++
				return j
			}
		}
	}

	if every := k.tradeEvery(); k.sent%every == every-1 && group.holdsLicenses() {
		if j := group.trades.pop(); j != nil {
			return j
		}
	}

	return group.nextSession()
}

// recordResult counts a result, and lets the auditor check it.
func (k *work) recordResult(t *tally, from *world.Node, sent *proof, submitted time.Time, o *submit.Result) {
	by := refusingGate(o)
	switch {
	case from.IsByzantine():
		t.proofs.Ignored++
		return
	case k.isLateDueToFault(sent, o):
		t.proofs.Failed++
		return
	case isDeclinedTrade(sent, o):
		t.proofs.Declined++
		t.dueBad++
		return
	}

	known := invariant.Proof{Digest: sent.digest, ToolCall: sent.purpose.isCall(), Gate: sent.gate}
	k.world.Auditor.Decided(from.Region, known, o, by)
	if by != "" {
		t.proofs.Denied++
		t.refused[by]++
		return
	}

	t.acked = append(t.acked, timedProof{
		region:    from.Region,
		index:     o.Receipt.Index,
		purpose:   sent.purpose,
		submitted: submitted,
		took:      time.Since(submitted),
	})
}

// isLateDueToFault reports whether a proof was refused for its timestamp because of a fault: it was delayed, or clocks
// have changed.
func (k *work) isLateDueToFault(p *proof, o *submit.Result) bool {
	code := o.Receipt.Code
	aboutTimestamp := code == pci.RejectTimestampStale || code == pci.RejectTimestampFuture
	if p.gate == gateTimestamp || !aboutTimestamp {
		return false
	}
	return k.clocksWrong || k.world.WallMillis()-p.signedMillis > clockErrorMax.Milliseconds()
}

// countRegion records that a region receives a proof.
func (k *work) countRegion(c *agentGroup, at time.Duration) {
	if second := at.Truncate(time.Second); k.working == nil || second != k.second {
		k.second = second
		k.working = map[*agentGroup]bool{}
		k.atOnce = append(k.atOnce, 0)
	}
	k.working[c] = true
	c.worked = true
	k.atOnce[len(k.atOnce)-1] = len(k.working)
}

func (k *work) isIdle() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.open == 0
}

// agentGroupsOf returns the agent groups of the regions that have lied, or those of the honest ones.
func (k *work) agentGroupsOf(liars bool) []*agentGroup {
	return slices.DeleteFunc(slices.Clone(k.agentGroups), func(c *agentGroup) bool {
		return k.world.IsByzantine(c.region) != liars
	})
}

// counts returns the proofs of the honest regions so far.
func (k *work) counts() report.Proofs { return k.sum(k.agentGroupsOf(false)) }

// sum adds up the proofs of some regions. A proof is attested if the latest certificate of its region covers its entry.
func (k *work) sum(groups []*agentGroup) (p report.Proofs) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, c := range groups {
		t := &c.tally
		certified := k.world.Auditor.Certified(c.region)
		p.Submitted += len(t.sentAt)
		p.Bad += t.proofs.Bad
		p.Denied += t.proofs.Denied
		p.Declined += t.proofs.Declined
		p.Failed += t.proofs.Failed
		p.Ignored += t.proofs.Ignored
		for i := range t.acked {
			t.acked[i].purpose.count(&p)
			if t.acked[i].index < certified {
				p.Attested++
			}
		}
	}

	return p
}

// addTo adds the workload's metrics to a report. All submissions must have ended.
func (k *work) addTo(rep *report.Report) {
	rep.Proofs = k.counts()
	rep.ByzantineProofs = k.sum(k.agentGroupsOf(true))
	rep.Epochs = k.measureEpochs()
	rep.DeniedByGate = map[string]int{}
	for _, g := range gates() {
		rep.DeniedByGate[g.name] = 0
	}

	for _, c := range k.agentGroupsOf(false) {
		for gate, n := range c.tally.refused {
			rep.DeniedByGate[gate] += n
		}
	}

	calls := 0
	for _, c := range k.agentGroups {
		calls += c.tally.due
		if c.worked {
			rep.Working.Regions++
		}
	}
	rep.Unsent = max(0, int(rep.WorkSeconds*float64(rep.Rate))-calls)

	slices.Sort(k.atOnce)
	rep.Working.AtOnce = report.Rank(k.atOnce, 0.5)
	rep.Working.Share = float64(rep.Working.AtOnce) / float64(rep.Regions)
}
