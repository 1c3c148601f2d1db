package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/sim/report"
)

// receiptTimeout is how long an agent waits for its receipt, in virtual time.
const receiptTimeout = 10 * time.Second

// work runs the workload.
type work struct {
	world *World
	plan  Plan
	draw  *rand.Rand
	trade *trade         // nil without markets
	wg    sync.WaitGroup // pending submissions
	count int            // proofs signed

	mu     sync.Mutex
	proofs report.Proofs
	open   int // pending submissions
	acked  []timedProof
}

// timedProof is an acknowledged proof of the workload.
type timedProof struct {
	acknowledged
	submitted time.Time
	took      time.Duration // until the receipt
}

func newWork(w *World, p Plan) *work {
	k := &work{world: w, plan: p, draw: rand.New(rand.NewPCG(p.Config.Seed, 1))} //nolint:gosec // not a secret
	if w.markets() {
		k.trade = newTrade(w, k.draw)
	}
	return k
}

// sessionEvery determines the share of proofs that open a session in regions with markets: one in sessionEvery.
const sessionEvery = 8

// next signs a region's next proof.
func (k *work) next(region string) []byte {
	if k.trade != nil && k.count%sessionEvery != 0 {
		return k.trade.next(region).Canonical()
	}
	return k.world.opening(region, fmt.Sprintf("w%d", k.count))
}

// submit submits one proof to a running node of the region whose turn it is.
func (k *work) submit(ctx context.Context, at time.Duration) {
	turn := int(at / k.plan.turn())
	region := k.world.names[turn%k.plan.workers()]
	up := k.world.runningIn(region)
	if len(up) == 0 {
		return
	}
	n := up[k.draw.IntN(len(up))]
	k.count++
	proof := k.next(region)
	running, submitted := n.Running(), time.Now()
	k.mu.Lock()
	k.proofs.Submitted++
	k.open++
	k.mu.Unlock()
	k.wg.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, receiptTimeout)
		defer cancel()
		outcomes, err := running.Submit(ctx, [][]byte{proof})
		k.answered(n, submitted, outcomes, err)
	})
}

func (k *work) answered(n *Node, submitted time.Time, outcomes []submit.Decided, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.open--
	switch {
	case err != nil || n.liar.Load() != nil: // a liar's receipts mean nothing
		k.proofs.Failed++
	case outcomes[0].Reject != nil, !outcomes[0].Receipt.Accepted():
		k.proofs.Refused++
	default:
		k.proofs.Committed++
		x := acknowledged{n.Region, outcomes[0].Receipt.Index, outcomes[0].Receipt.Digest}
		k.acked = append(k.acked, timedProof{x, submitted, time.Since(submitted)})
		k.world.Auditor.acknowledged(x)
	}
}

func (k *work) idle() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.open == 0
}

// counts returns the proofs so far. A proof is attested if the newest certificate of its region covers its entry.
func (k *work) counts() report.Proofs {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.proofs
	certified := map[string]int64{}
	for _, x := range k.acked {
		if _, known := certified[x.region]; !known {
			certified[x.region] = k.world.Auditor.Certified(x.region)
		}
		if k.world.lies(x.region) { // its earlier receipts are worthless, too
			p.Committed, p.Failed = p.Committed-1, p.Failed+1
		} else if x.index < certified[x.region] {
			p.Attested++
		}
	}
	return p
}
