package integration_test

import (
	"database/sql"
	"encoding/hex"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

var ledgerSize = flag.Int("entries", 1_000_000, "about how many entries the ledger of BenchmarkPages has")

// BenchmarkPages fills the ledger of a real node and reads its pages over HTTP. The session "long" has 10,000 steps,
// and the others have 200. One step in 100 is refused.
func BenchmarkPages(b *testing.B) {
	const agents, steps, longSteps = 8, 200, 10_000
	n, err := nodetest.Start(b.Context(), fsmtest.Lenient, fsmtest.Market, func(d *federation.Document) {
		d.Constitution.Limits.RefusalsPerMinute = 100_000
	})
	if err != nil {
		b.Fatal(err)
	}
	defer n.Stop()

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()

	fed := &fsmtest.Federation{Document: n.Document, Operators: map[string]*pci.PrivateKey{"a": n.Operator}}
	operator := fed.Operator("a", time.Now().UnixMilli())
	var filling sync.WaitGroup
	for i := range agents {
		a := fed.Agent(fmt.Sprint("agent", i), time.Now().UnixMilli())
		submitAll(b, c, 0, operator.Register("a", a))
		agent, err := c.Agent(b.Context(), a.AgentID)
		if err != nil {
			b.Fatal(err)
		}

		submitAll(b, c, 0, operator.Sign("market.pay", map[string]any{"region": "a", "to": agent.Owner, "amount_micro": 1000 * market.Credit}, ""),
			a.Sign("market.issue", map[string]any{"region": "a", "resource": "cpu", "quantity": 10, "price_micro": 10 * market.Credit}, ""))
		filling.Go(func() {
			if i == 0 {
				submitSession(b, c, a, "long", longSteps)
			}
			for s := 0; s < (*ledgerSize-longSteps)/agents/steps && !b.Failed(); s++ {
				submitSession(b, c, a, fmt.Sprintf("s%d-%d", i, s), steps)
			}
		})
	}

	filling.Wait()
	if b.Failed() {
		return
	}

	began, size := time.Now(), int64(0)
	for size == 0 {
		page, err := c.Entries(b.Context(), wire.EntryQuery{Limit: 1}, "")
		if err != nil {
			b.Fatal(err)
		}
		if page.Behind == nil {
			size = page.Entries[0].Index + 1
		} else {
			<-time.After(100 * time.Millisecond)
		}
	}

	fmt.Fprintf(b.Output(), "the node indexed %d entries in %v; %s\n",
		size, time.Since(began).Round(time.Millisecond), describeIndexSize(b, n, size))
	for _, path := range []string{
		"/ledger", "/ledger?outcome=denied", "/ledger?agent=agent3&gate=claims",
		"/ledger?agent=agent3&action=market.issue",
		"/ledger?agent=agent3&session=long", fmt.Sprint("/ledger/", size/2), "/sessions", "/sessions/long",
		"/governance", "/market", "/network", "/calls",
		"/v1/entries", "/v1/entries?session=long&order=oldest&limit=500", "/v1/entries/sessions", "/v1/entries/counts",
	} {
		b.Run(path[1:], func(b *testing.B) {
			for b.Loop() {
				res, err := http.Get(n.URL + path)
				if err != nil {
					b.Fatal(err)
				}
				body, err := io.ReadAll(res.Body)
				_ = res.Body.Close()
				if err != nil || res.StatusCode != http.StatusOK {
					b.Fatalf("%s (%v): %.200s", res.Status, err, body)
				}
			}
			b.ReportMetric(b.Elapsed().Seconds()*1000/float64(b.N), "ms/page")
		})
	}
}

// submitSession opens a session and takes a multiple of 100 steps in it.
func submitSession(b *testing.B, c *client.Client, a *fsmtest.Sender, id string, steps int) {
	b.Helper()
	a.NowMillis = time.Now().UnixMilli()
	last := a.Sign("session.open", map[string]any{"region": "a", "session": id}, "")
	proofs := []*pci.Envelope{last}
	for n := range steps {
		digest := last.Digest()
		step := workload.CallStep(id, n, hex.EncodeToString(digest[:]))
		if n%100 == 50 {
			proofs = append(proofs, a.Sign(step.Action, step.Data, step.Head, func(d *pci.Draft) {
				d.IhsanScore = 0.5
			}))
		}

		last = a.Sign(step.Action, step.Data, step.Head)
		proofs = append(proofs, last)
		if n%100 == 99 {
			submitAll(b, c, 1, proofs...)
			proofs, a.NowMillis = nil, time.Now().UnixMilli()
		}
	}
}

// submitAll submits proofs, of which the region must refuse the given number.
func submitAll(b *testing.B, c *client.Client, refusals int, proofs ...*pci.Envelope) {
	b.Helper()
	var lines [][]byte
	for _, p := range proofs {
		lines = append(lines, p.Canonical())
	}

	results, err := c.SubmitAll(b.Context(), lines)
	for _, r := range results {
		if r.Receipt == nil || r.Receipt.Index == nil {
			b.Errorf("a proof has no entry: %+v %+v", r.Problem, r.Receipt)
			return
		}
		if !r.Receipt.Accepted() {
			refusals--
		}
	}

	if err != nil || refusals != 0 {
		b.Errorf("the region refused %d proofs more than expected (%v)", -refusals, err)
	}
}

// describeIndexSize says how much disk the index needs for each entry.
func describeIndexSize(b *testing.B, n *nodetest.Node, entries int64) string {
	b.Helper()
	db, err := sql.Open("sqlite", "file:"+filepath.Join(n.DataDir(), datadir.FileCallIndex)+"?mode=ro")
	if err != nil {
		b.Fatal(err)
	}
	defer db.Close()

	var all, own int64
	if err := db.QueryRowContext(b.Context(), `SELECT sum(pgsize), sum(pgsize * (tbl_name IN ('entries', 'classes', 'gates', 'sessions')))
		FROM dbstat JOIN sqlite_schema USING (name)`).Scan(&all, &own); err != nil {
		b.Fatal(err)
	}

	return fmt.Sprintf("the index has %d bytes for each, %d of them to find entries and the rest for calls",
		all/entries, own/entries)
}

// BenchmarkFollow measures the CPU time that a node spends on adding an allowed call from its ledger to its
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
		if err != nil || len(agents.Agents) != 1 || agents.Agents[0].Calls != calls {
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
