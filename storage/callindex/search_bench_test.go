package callindex

import (
	"fmt"
	"math"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// largeIndex returns an index of 200,000 calls, and an entry from its middle. Each of 250 sessions repeats one call,
// because a real ledger of that size takes minutes to make. Only one of doneEvery calls gets a result.
func largeIndex(b *testing.B, doneEvery int) (x *Index, middle *entry.Entry) {
	const sessions, rounds, roundsPerWrite = 250, 800, 4

	r := testregion.New(b, fsmtest.New(1, 1, fsmtest.Lenient, fsmtest.Unlimited), "a")
	r.Session("idle", "short")
	var steps [sessions][]*entry.Entry // a call and its result
	for i := range steps {
		id := fmt.Sprint("s", i)
		agent, last := r.Session(fmt.Sprint("agent", i), id)
		for _, to := range []string{"computing", "validated"} {
			data := fsmtest.Transition(id, to, "input", object{"tool": "Bash", "command": fmt.Sprint("go test ./shop", i)})
			last = r.Accept(agent.Sign(action.SessionTransition, data, last.Head))
		}

		// With one head for all steps, each repetition continues the session.
		steps[i] = allEntries(r, last.Index-1)
		for _, step := range steps[i] {
			step.Envelope.Payload.StateHash = last.Head
			step.Outcome.Head = last.Head
		}
	}

	x = newActiveIndex(b)
	indexLedger(b, x, &busyLedger{Machine: r.Machine})

	view := r.View()
	next := r.Machine.Size()
	var batch []*entry.Entry
	repeat := func(step entry.Entry) {
		step.Index = next
		step.TimeMillis += next
		batch = append(batch, &step)
		next++
	}

	for first := 0; first < rounds; first += roundsPerWrite {
		err := x.Write(b.Context(), func(w *Writer) error {
			for round := first; round < first+roundsPerWrite; round++ {
				batch = nil
				for i := range steps {
					repeat(*steps[i][0])
					if (round*sessions+i)%doneEvery == 0 {
						repeat(*steps[i][1])
					}
				}
				if err := w.addLedgerEntries(view, batch); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			b.Fatal(err)
		}

		if first == rounds/2 {
			middle = batch[0]
		}
	}
	return x, middle
}

// BenchmarkLargeIndex measures searches in 200,000 calls.
func BenchmarkLargeIndex(b *testing.B) {
	b.Run("all done", func(b *testing.B) { benchmarkSearches(b, 1) })
	b.Run("few done", func(b *testing.B) { benchmarkSearches(b, 10_000) })
}

func benchmarkSearches(b *testing.B, doneEvery int) {
	ctx := b.Context()
	x, middle := largeIndex(b, doneEvery)

	measure := func(name string, search func() (found int)) {
		b.Run(name, func(b *testing.B) {
			began := cpuMicros()
			for b.Loop() {
				if search() == 0 {
					b.Fatal("the search finds nothing")
				}
			}
			b.ReportMetric((cpuMicros()-began)/float64(b.N), "cpu-µs/op")
		})
	}

	for name, q := range map[string]wire.CallQuery{
		"latest":          {},
		"done":            {Result: "done"},
		"done and a word": {Result: "done", Text: "test"},
		"rare word":       {Text: "shop77"},
		"session":         {Session: "s7"},
	} {
		measure("calls/"+name, func() int { return len(check.Must(x.List(ctx, q)).Calls) })
	}
	measure("agents", func() int { return len(check.Must(x.Agents(ctx, wire.CallQuery{})).Agents) })

	for name, q := range map[string]wire.EntryQuery{
		"latest":  {Before: math.MaxInt64, Limit: 100},
		"one":     {Before: math.MaxInt64, Limit: 1},
		"middle":  {From: middle.Index, Before: math.MaxInt64, Limit: 500, OldestFirst: true},
		"session": {Session: "s7", Before: middle.Index, Limit: 100},
	} {
		measure("entries/"+name, func() int { return len(check.Must(x.Entries(ctx, q))) })
	}

	for _, session := range []string{"short", "s7"} {
		measure("trace/"+session, func() int { return len(check.Must(x.Trace(ctx, session, middle)).Curve) })
	}
}

func cpuMicros() float64 {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1000
}
