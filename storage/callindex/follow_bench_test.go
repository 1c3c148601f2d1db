package callindex_test

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// BenchmarkFollow measures the processor time that a node spends on adding an allowed call from its ledger to its
// index.
func BenchmarkFollow(b *testing.B) {
	const calls = 2000
	ctx := b.Context()
	must := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}

	n, err := nodetest.Start(ctx, fsmtest.Lenient)
	must(err)
	defer n.Stop()

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	must(err)
	defer c.Close()

	r, err := c.OpenSession(ctx, "s1", client.Sender{Key: fsmtest.Key("builder"), AgentID: "ada.builder"})
	must(err)
	for i := range calls {
		must(r.Add(client.FinishedAction{Action: client.Action{
			Tool:        "use_bash",
			Description: "A call of a test.",
			Effects:     []effect.Effect{{Does: "run", What: "code", Where: "project"}},
			Input:       map[string]any{"command": fmt.Sprint("go test ./part", i)},
		}}))
	}

	_, err = r.Flush(ctx)
	must(err)
	began := cpuTime(b)
	for b.Loop() {
		files, _ := filepath.Glob(filepath.Join(n.DataDir(), datadir.FileCallIndex+"*"))
		for _, f := range files {
			must(os.Remove(f))
		}
		agents, err := c.Calls("").Agents(ctx, wire.CallQuery{Result: "done"}) // waits for a new index
		if err != nil || len(agents) != 1 || agents[0].Calls != calls {
			b.Fatalf("the index has %+v (%v), want %d calls with a result", agents, err, calls)
		}
	}

	b.ReportMetric(float64((cpuTime(b)-began).Microseconds())/float64(b.N*calls), "cpu-µs/call")
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
