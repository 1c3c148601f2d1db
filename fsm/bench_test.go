//go:build !processors

package fsm_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/pci"
	agentwork "github.com/bizra/bizra/test/kit/workload"
)

// BenchmarkApply applies batches of 64 proofs under the default constitution, on both stores, with a seal every 4,096
// proofs. The proofs either open sessions, or are tool calls in 64 sessions by 8 agents, which pass through every gate.
// cpu-ns/proof is the CPU time of one proof, without verifying its signature.
func BenchmarkApply(b *testing.B) {
	for _, on := range []struct {
		name string
		open func(b *testing.B) (store.Store, error)
	}{
		{"memory", func(*testing.B) (store.Store, error) { return store.NewMemory(), nil }},
		{"pebble", func(b *testing.B) (store.Store, error) {
			return pebblestore.Open(b.TempDir(), pebblestore.Options{Series: fsm.Series()})
		}},
	} {
		b.Run(on.name+"/open", func(b *testing.B) {
			st, err := on.open(b)
			if err != nil {
				b.Fatal(err)
			}
			r := newApplyBench(b, st)
			r.run(func(i int) *pci.Envelope {
				return r.agents[i%len(r.agents)].Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", r.proofs+i)), "")
			})
		})
		b.Run(on.name+"/transition", func(b *testing.B) {
			st, err := on.open(b)
			if err != nil {
				b.Fatal(err)
			}

			r := newApplyBench(b, st)
			heads := make([]string, applyBatch)
			r.apply(func(i int) *pci.Envelope {
				return r.agents[i%len(r.agents)].Sign("session.open", fsmrig.RegionData("session", fmt.Sprintf("s%d", i), "tier", "mega"), "")
			}, func(i int, rec *fsm.Receipt) { heads[i] = rec.Head })
			steps := 0
			r.onReceipt = func(i int, rec *fsm.Receipt) {
				if err := agentwork.CheckGated(&rec.Details); err != nil {
					b.Fatal(err)
				}
				heads[i] = rec.Head
				if i == applyBatch-1 {
					steps++
				}
			}

			r.run(func(i int) *pci.Envelope {
				s := agentwork.CallStep(fmt.Sprintf("s%d", i), steps, heads[i])
				return r.agents[i%len(r.agents)].Sign(s.Action, s.Data, s.Head)
			})
		})
	}
}

const applyBatch, applySealEvery = 64, 4096

// applyBench is a bootstrapped region and agents whose proofs are timed.
type applyBench struct {
	b         *testing.B
	fed       *fsmtest.Federation
	m         *fsm.Machine
	st        store.Store
	agents    []*fsmtest.Sender
	index     uint64
	proofs    int
	cpu       time.Duration
	onReceipt func(i int, rec *fsm.Receipt)
}

func newApplyBench(b *testing.B, st store.Store) *applyBench {
	b.Helper()
	fed := fsmtest.New(1, 3, fsmtest.DefaultRules, fsmtest.OpenRegistration, fsmtest.Unlimited)
	m, err := fsm.Open(st, fsm.Config{Region: "a"})
	if err != nil {
		b.Fatal(err)
	}

	r := &applyBench{b: b, fed: fed, m: m, st: st}
	for i := range 8 {
		r.agents = append(r.agents, fed.Agent(fmt.Sprintf("agent-%d", i), fsmrig.Start))
	}

	r.command(fsm.EncodeGenesis(fsmrig.Start, fed.Document.Canonical()))
	return r
}

func (r *applyBench) command(data []byte) []fsm.Receipt {
	r.index++
	results, err := r.m.Apply([]fsm.Command{{Index: r.index, Term: 1, Data: data}})
	if err != nil {
		r.b.Fatal(err)
	}
	return results[0].Receipts
}

// apply signs a batch with the clock stopped, and applies it with the clock running.
func (r *applyBench) apply(sign func(i int) *pci.Envelope, onReceipt func(i int, rec *fsm.Receipt)) {
	r.b.StopTimer()
	canonical := make([][]byte, applyBatch)
	for i := range canonical {
		canonical[i] = sign(i).Canonical()
	}

	data := fsm.EncodeProofs(fsmrig.Start, canonical)
	from := cpuTime(r.b, syscall.RUSAGE_SELF)
	r.b.StartTimer()
	receipts := r.command(data)
	r.b.StopTimer()
	r.cpu += cpuTime(r.b, syscall.RUSAGE_SELF) - from
	for i := range receipts {
		if !receipts[i].Accepted() {
			r.b.Fatalf("%+v: %s", receipts[i], receipts[i].Message())
		}
		if onReceipt != nil {
			onReceipt(i, &receipts[i])
		}
	}

	r.b.StartTimer()
}

// cpuTime returns the CPU time used so far. For the process, it includes garbage collection and the store's
// compactions.
func cpuTime(b *testing.B, who int) time.Duration {
	b.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(who, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func (r *applyBench) run(sign func(i int) *pci.Envelope) {
	before := r.m.Size()
	r.b.ReportAllocs()
	for r.b.Loop() {
		r.apply(sign, r.onReceipt)
		if r.proofs += applyBatch; r.proofs%applySealEvery == 0 {
			r.command(fsm.EncodeSeal())
		}
	}

	r.b.ReportMetric(float64(r.cpu.Nanoseconds())/float64(r.proofs), "cpu-ns/proof")
	if got := r.m.Size() - before; got != int64(r.proofs) {
		r.b.Fatalf("%d entries of %d proofs", got, r.proofs)
	}
	if err := r.m.Close(); err != nil {
		r.b.Fatal(err)
	}
	if err := r.st.Close(); err != nil {
		r.b.Fatal(err)
	}
}
