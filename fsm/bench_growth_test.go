//go:build linux && !processors

package fsm_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	agentwork "github.com/bizra/bizra/test/kit/workload"
)

const (
	growthSessions = 64      // at a time
	growthSteps    = 9       // of a session, after which another one is opened
	growthMillis   = 32      // of log time between two batches: 2,000 proofs a second
	growthSeal     = 2_048   // proofs between two seals
	growthEntries  = 20_000  // unless BIZRA_OPERATIONS says otherwise
	growthWindow   = 100_000 // entries over which a cost is measured, at most
)

// BenchmarkApplyGrowth fills a ledger on disk with BIZRA_OPERATIONS proofs, of which nine in ten are gated transitions
// and the rest open their sessions. It prints the cost of a proof as the ledger grows. The cost is the CPU time
// of the process, with compactions and garbage collection but without signing. It also prints how long the machine
// takes to start.
func BenchmarkApplyGrowth(b *testing.B) {
	entries := growthEntries
	if text := os.Getenv("BIZRA_OPERATIONS"); text != "" {
		var err error
		if entries, err = strconv.Atoi(text); err != nil {
			b.Fatal(err)
		}
	}

	runtime.LockOSThread() // so that the thread's time is that of signing
	defer runtime.UnlockOSThread()

	for b.Loop() {
		st, err := pebblestore.Open(filepath.Join(b.TempDir(), "state"), pebblestore.Options{Series: fsm.Series()})
		if err != nil {
			b.Fatal(err)
		}

		g := &applyGrowth{applyBench: newApplyBench(b, st), now: fsmrig.Start}
		for size := g.m.Size(); size < int64(entries); size = g.m.Size() {
			g.measure(min(size+max(size, 10_000), size+growthWindow, int64(entries)))
		}

		if err := errors.Join(g.m.Close(), st.Close()); err != nil {
			b.Fatal(err)
		}
	}
}

type applyGrowth struct {
	*applyBench
	now     int64
	rounds  int
	signing time.Duration
}

// measure fills the ledger up to a size, and starts the machine again.
func (g *applyGrowth) measure(size int64) {
	from := g.m.Size()
	began := cpuTime(g.b, syscall.RUSAGE_SELF)
	signing := g.signing
	for g.m.Size() < size {
		g.round()
	}

	stopped := cpuTime(g.b, syscall.RUSAGE_SELF)
	each := (stopped - began - (g.signing - signing)) / time.Duration(g.m.Size()-from)
	err := g.m.Close()
	if err == nil {
		g.m, err = fsm.Open(g.st, fsm.Config{Region: "a"})
	}
	if err != nil {
		g.b.Fatal(err)
	}
	fmt.Fprintf(os.Stderr, "entries %d to %d: %v each, %v to start\n",
		from, g.m.Size(), each, cpuTime(g.b, syscall.RUSAGE_SELF)-stopped)
}

// round opens sessions and runs all their steps.
func (g *applyGrowth) round() {
	g.rounds++
	ids, heads := make([]string, growthSessions), make([]string, growthSessions)
	for i := range ids {
		id := sha256.Sum256(fmt.Appendf(nil, "%d of %d", i, g.rounds))
		ids[i] = fmt.Sprintf("%x", id[:16]) // random, as the ids of agent CLIs are
	}

	for step := range 1 + growthSteps {
		g.now += growthMillis
		began := cpuTime(g.b, syscall.RUSAGE_THREAD)
		canonical := make([][]byte, growthSessions)
		for i, id := range ids {
			a := g.agents[i%len(g.agents)]
			a.NowMillis = g.now
			s := agentwork.OpenStep("a", id)
			if step > 0 {
				s = agentwork.CallStep(id, step-1, heads[i])
			}
			canonical[i] = a.Sign(s.Action, s.Data, s.Head).Canonical()
		}

		g.signing += cpuTime(g.b, syscall.RUSAGE_THREAD) - began
		for i, rec := range g.command(fsm.EncodeProofs(g.now, canonical)) {
			if !rec.Accepted() {
				g.b.Fatalf("%+v: %s", rec, rec.Message())
			}
			if step > 0 {
				if err := agentwork.CheckGated(&rec.Details); err != nil {
					g.b.Fatal(err)
				}
			}
			heads[i] = rec.Head
		}

		if g.proofs += growthSessions; g.proofs%growthSeal == 0 {
			g.seal()
		}
	}
}

func (g *applyGrowth) seal() {
	g.index++
	results, err := g.m.Apply([]fsm.Command{{Index: g.index, Term: 1, Data: fsm.EncodeSeal()}})
	if err != nil {
		g.b.Fatal(err)
	}
	if s := results[0].Checkpoint; s != nil {
		g.command(g.fed.Certify(s))
	}
}
