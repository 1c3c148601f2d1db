package node

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// certificateLatencyMax is the largest median time on loopback from the first application of a seal to its certificate
// in the same region.
const certificateLatencyMax = 150 * time.Millisecond

// BenchmarkLoopbackCertificate runs four regions of three voters in this process, with real disks and sockets. Each
// operation is a proof in each region, with its checkpoint and certificate.
func BenchmarkLoopbackCertificate(b *testing.B) {
	fed := fsmtest.New(4, 3, fsmtest.OpenRegistration, fsmtest.Lenient)
	var mu sync.Mutex
	sealed := map[string]time.Time{}
	var took []time.Duration
	certified := map[string]int64{}
	watch := func(region string) Hooks {
		return Hooks{Applied: func(res *fsm.Result) {
			if res.Checkpoint == nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			key := fmt.Sprint(region, res.Checkpoint.Size)
			if _, ok := sealed[key]; !ok {
				sealed[key] = time.Now()
			}
		}, Certificate: func(l attest.NewCertificate) {
			mu.Lock()
			defer mu.Unlock()
			key := fmt.Sprint(region, l.Size)
			if at, ok := sealed[key]; ok && l.Origin == region && !at.IsZero() {
				took = append(took, time.Since(at))
				sealed[key] = time.Time{}
			}
			if l.Origin == region {
				certified[region] = max(certified[region], l.Size)
			}
		}}
	}

	nodes := map[string][]*Node{}
	var join []string
	for _, r := range fed.Document.Regions {
		for i := range fed.Nodes[r.Name] {
			n, err := Start(b.Context(), Config{
				DataDir: fed.DataDir(b, r.Name, i),
				Listen:  []string{"/ip4/127.0.0.1/tcp/0"},
				Join:    join,
				Hooks:   watch(r.Name),
			})
			if err != nil {
				b.Fatal(err)
			}

			b.Cleanup(func() { _ = n.Close() })
			if join == nil {
				join = n.Addresses()
			}
			nodes[r.Name] = append(nodes[r.Name], n)
		}
	}

	step := func(region string, k int) {
		agent := fed.Agent("agent-of-"+region, time.Now().UnixMilli())
		proof := agent.Sign("session.open", map[string]any{"region": region, "session": fmt.Sprint("s", k)}, "",
			func(d *pci.Draft) {
				d.Nonce = [32]byte{byte(k), byte(k >> 8), 1}
				d.EnvelopeID = fmt.Sprintf("%08x-0000-4000-8000-000000000000", k)
			})

		var receipt fsm.Receipt
		retryUntilSuccess(b, "a receipt of "+region, func() error {
			o, err := nodes[region][k%3].Submit(b.Context(), [][]byte{proof.Canonical()})
			if err == nil && (o[0].Reject != nil || !o[0].Receipt.Accepted()) {
				b.Fatalf("refused: %+v", o[0])
			}
			if err == nil {
				receipt = o[0].Receipt
			}
			return err
		})
		retryUntilSuccess(b, fmt.Sprintf("entry %d of %s to be attested", receipt.Index, region), func() error {
			mu.Lock()
			defer mu.Unlock()
			if certified[region] <= receipt.Index {
				return fmt.Errorf("%d are", certified[region])
			}
			return nil
		})
	}

	k := 0
	all := func() {
		k++
		var regions sync.WaitGroup
		for region := range nodes {
			regions.Go(func() { step(region, k) })
		}
		regions.Wait()
	}

	for range 3 { // connected, and warm
		all()
	}

	mu.Lock()
	took = nil
	mu.Unlock()
	for b.Loop() {
		all()
	}

	mu.Lock()
	defer mu.Unlock()

	if len(took) == 0 {
		b.Fatal("nothing was attested")
	}

	slices.Sort(took)
	p50, p99 := took[len(took)/2], took[len(took)*99/100]
	b.ReportMetric(float64(p50)/1e6, "ms-p50")
	b.ReportMetric(float64(p99)/1e6, "ms-p99")
	b.Logf("%d certificates, p50 %v, bound %v", len(took), p50, certificateLatencyMax)
	if p50 > certificateLatencyMax {
		b.Errorf("half of the certificates took more than %v, bound %v", p50, certificateLatencyMax)
	}
}

func retryUntilSuccess(b *testing.B, what string, try func() error) {
	b.Helper()
	var err error
	if !check.Within(time.Minute, func() bool { err = try(); return err == nil }) {
		b.Fatalf("waited for %s: %v", what, err)
	}
}
