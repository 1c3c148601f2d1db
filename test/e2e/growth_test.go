package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/test/kit/workload"
)

// The workload: agents open sessions, continue them by some gated transitions, and open others.
const (
	growthProofs   = 20_000 // unless BIZRA_OPERATIONS says otherwise
	growthAgents   = 8
	growthSessions = 128 // of an agent at a time, which is also the number of proofs in a request
	growthSteps    = 9   // of a session

	// With fewer proofs, a node with default settings takes no snapshot, so the test makes it take them more often.
	growthSnapshots       = 200_000
	growthSnapshotEntries = 16
	// With fewer entries, the caches are not full yet, and memory still grows.
	growthCachesFull = 100_000
)

// Limits for the growth from a tenth of the proofs to all of them.
const (
	growthMemory      = 1.25     // times, beside growthMemoryBytes
	growthMemoryBytes = 32 << 20 // normal difference between two equal runs
	growthEntryBytes  = 80       // for each entry of the replay window, which has up to a million; with the collector's reserve
	growthSnapshot    = 256      // bytes
	growthRestart     = time.Second
	growthRestarts    = 3 // times, beside growthRestart
)

// BenchmarkGrowth fills a region of real processes. After a hundredth, a tenth and all of the proofs, it measures the
// processor time of a transition, the leader's memory, the cost of a snapshot, disk space, and the time to restart
// after a kill. It fails if something grows with the ledger that must not. BIZRA_OPERATIONS sets the number of proofs,
// and BIZRA_VOTERS the number of voters (default: 1).
func BenchmarkGrowth(b *testing.B) {
	proofs, voters := intFromEnv(b, "BIZRA_OPERATIONS", growthProofs), intFromEnv(b, "BIZRA_VOTERS", 1)
	for b.Loop() {
		flags := []string{"--log-level", "warn"}
		if proofs < growthSnapshots {
			flags = append(flags, "--snapshot-entries", fmt.Sprint(growthSnapshotEntries))
		}

		r := Bootstrap(b, Options{
			Voters:     voters,
			Flags:      flags,
			Federation: []string{"--constitution", withoutQuotas(b)},
		})

		g := &growth{b: b, r: r, until: proofs}
		for i := range growthAgents {
			a := r.Agent(fmt.Sprintf("agent-%d", i), &workload.Record{}, r.Voters...)
			g.agents = append(g.agents, a)
		}

		for _, mark := range []int{proofs / 100, proofs / 10, proofs} {
			g.fill(mark - proofs/10)
			g.measureLeader(g.fill(mark))
		}

		g.logTable()
		g.measureBackupAndRestore()
		g.checkBounds()
	}
}

// withoutQuotas writes a constitution that allows eight agents to submit proofs without limits.
func withoutQuotas(tb testing.TB) (path string) {
	tb.Helper()
	path = filepath.Join(tb.TempDir(), "policy.yaml")
	text := strings.NewReplacer("proofs_per_minute: ", "proofs_per_minute: 100", "proofs_per_day: ", "proofs_per_day: 100",
		"bytes_per_minute: ", "bytes_per_minute: 100", "bytes_per_day: ", "bytes_per_day: 100").Replace(string(constitution.DefaultText()))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		tb.Fatal(err)
	}
	return path
}

func intFromEnv(tb testing.TB, name string, otherwise int) int {
	tb.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		tb.Fatalf("%s=%q is no number above 0", name, text)
	}
	return n
}

type growth struct {
	b      *testing.B
	r      *Region
	agents []*workload.Agent
	until  int // proofs

	mu     sync.Mutex
	begun  int // proofs submitted
	opened int // sessions

	marks []growthSample
	from  snapshotsTaken // at the last mark
}

// throughput contains the measurements of the last proofs before a mark: a tenth of all, or as many as there are.
type throughput struct {
	rate float64 // transitions a second; opening their sessions takes time too, but does not count
	// Processor time for a transition, in microseconds. The clients always do the same work, so theirs shows whether
	// the machine became slower.
	voters, clients float64
}

// growthSample contains the measurements of a leader at a certain number of entries.
type growthSample struct {
	entries int64
	throughput
	rss, heap     int64 // bytes: of the process without files, and in use on Go's heap
	peak          int64 // bytes resident since it started
	snapshots     int64 // since the last mark
	snapshotTime  time.Duration
	snapshotBytes int64
	state, raft   int64 // bytes on disk
	restart       time.Duration
}

// fill submits proofs until the given number is reached.
func (g *growth) fill(until int) throughput {
	g.b.Helper()
	votersBefore, clientsBefore := g.cpuSeconds()
	from, began := g.begun, time.Now()
	var work sync.WaitGroup
	faults := make([]error, len(g.agents))
	for i, a := range g.agents {
		work.Go(func() {
			for faults[i] == nil && g.claimBatch(until) {
				faults[i] = g.runSessions(a)
			}
		})
	}

	work.Wait()
	for _, err := range faults {
		if err != nil {
			g.b.Fatal(err)
		}
	}

	transitions, took := float64(g.begun-from)*growthSteps/(1+growthSteps), time.Since(began)
	voters, clients := g.cpuSeconds()
	return throughput{
		transitions / took.Seconds(), 1e6 * (voters - votersBefore) / transitions,
		1e6 * (clients - clientsBefore) / transitions,
	}
}

// cpuSeconds returns the processor time that all voters and this process have used so far.
func (g *growth) cpuSeconds() (voters, clients float64) {
	g.b.Helper()
	for _, v := range g.r.Voters {
		voters += scrape(g.b, v.Ready.HTTP)["process_cpu_seconds_total"]
	}
	var own syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil || voters == 0 {
		g.b.Fatalf("read the processor time: the voters report %v s, and Getrusage %v", voters, err)
	}
	return voters, time.Duration(own.Utime.Nano() + own.Stime.Nano()).Seconds()
}

func (g *growth) claimBatch(until int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.begun >= until {
		return false
	}
	g.begun += growthSessions * (1 + growthSteps)
	return true
}

// runSessions opens sessions and continues each of them to its last step.
func (g *growth) runSessions(a *workload.Agent) error {
	g.mu.Lock()
	first := g.opened
	g.opened += growthSessions
	g.mu.Unlock()
	ids := make([]string, growthSessions)
	for i := range ids {
		ids[i] = fmt.Sprintf("session-%d", first+i)
	}

	mine := *a
	mine.Record = &workload.Record{} // discarded with the sessions
	walks, err := mine.OpenAll(g.b.Context(), ids)
	for range growthSteps {
		if err == nil {
			_, err = workload.StepAll(g.b.Context(), 1, walks...)
		}
	}

	return err
}

// measureLeader measures the leader, kills it and starts it again.
func (g *growth) measureLeader(p throughput) {
	g.b.Helper()
	leader := g.r.Leader()
	s, err := leader.Status(g.b.Context())
	if err != nil {
		g.b.Fatal(err)
	}

	m := growthSample{entries: s.Ledger.Size, throughput: p}
	if m.entries < int64(g.begun) {
		g.b.Fatalf("%d entries of %d proofs that were acknowledged", m.entries, g.begun)
	}

	metrics := scrape(g.b, leader.Ready.HTTP)
	m.heap = int64(metrics["go_memstats_heap_inuse_bytes"])
	pid := leader.Process().PID()
	m.rss, m.peak = procStatusBytes(g.b, pid, "RssAnon"), procStatusBytes(g.b, pid, "VmHWM")
	taken := snapshotsTaken{metrics["bizra_raft_snapshot_seconds_count"], metrics["bizra_raft_snapshot_seconds_sum"]}
	m.snapshots = int64(taken.count - g.from.count)
	if m.snapshots > 0 {
		m.snapshotTime = time.Duration((taken.seconds - g.from.seconds) / (taken.count - g.from.count) * float64(time.Second))
	}

	m.snapshotBytes, m.state, m.raft = sizeOf(g.b, leader.DataDir, "snapshots"), sizeOf(g.b, leader.DataDir, "state"), sizeOf(g.b, leader.DataDir, "raft")
	leader.Kill()
	began := time.Now()
	leader.Start()
	leader.AwaitReady()
	m.restart = time.Since(began)
	leader.AwaitSize(m.entries)
	g.from = snapshotsTaken{} // counted from the start of the process
	g.marks = append(g.marks, m)
	fmt.Fprintf(os.Stderr, "growth: %d of %d proofs in\n", g.begun, g.until) // the table is printed at the end, which may be much later
}

type snapshotsTaken struct{ count, seconds float64 }

// scrape reads a node's metrics that have no labels.
func scrape(tb testing.TB, url string) map[string]float64 {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), Patience)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/metrics", nil)
	if err != nil {
		tb.Fatal(err)
	}

	res, err := http.DefaultClient.Do(req)
	if err != nil {
		tb.Fatal(err)
	}
	defer res.Body.Close()

	found := map[string]float64{}
	for lines := bufio.NewScanner(res.Body); lines.Scan(); {
		if name, text, ok := strings.Cut(lines.Text(), " "); ok {
			if v, err := strconv.ParseFloat(text, 64); err == nil {
				found[name] = v
			}
		}
	}

	return found
}

// procStatusBytes returns a value of /proc/PID/status in bytes.
func procStatusBytes(tb testing.TB, pid int, name string) int64 {
	tb.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		tb.Fatal(err)
	}

	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			kib, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(value), "kB")), 10, 64)
			if err != nil {
				tb.Fatal(err)
			}
			return kib << 10
		}
	}

	tb.Fatalf("process %d has no %s", pid, name)
	return 0
}

// sizeOf returns the total size of the files in a folder of a data directory. The node may be running.
func sizeOf(tb testing.TB, dataDir, folder string) (bytes int64) {
	tb.Helper()
	err := filepath.WalkDir(filepath.Join(dataDir, folder), func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		if info, err := d.Info(); err == nil { // otherwise the file was removed
			bytes += info.Size()
		}
		return nil
	})
	if err != nil {
		tb.Fatal(err)
	}
	return bytes
}

func (g *growth) logTable() {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "entries\ttransitions/s\tvoters µs\tclients µs\tmemory MiB\theap MiB\tpeak MiB\tsnapshots\teach ms\tsnapshot B\tstate MiB\traft log MiB\trestart s\t")
	mib := func(n int64) float64 { return float64(n) / (1 << 20) }
	for _, m := range g.marks {
		fmt.Fprintf(w, "%d\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%d\t%.1f\t%d\t%.0f\t%.0f\t%.2f\t\n", m.entries, m.rate, m.voters, m.clients, mib(m.rss), mib(m.heap), mib(m.peak),
			m.snapshots, float64(m.snapshotTime.Microseconds())/1000, m.snapshotBytes, mib(m.state), mib(m.raft), m.restart.Seconds())
	}

	_ = w.Flush() // writing to memory does not fail
	g.b.Logf("\n%sCounted: %s The constitution is the default one with higher quotas. A session has %d transitions. "+
		"Rates include opening the sessions, and signing.", text.String(), workload.Description, growthSteps)
}

// measureBackupAndRestore creates a backup, recovers a voter from it, and logs the time and the sizes.
func (g *growth) measureBackupAndRestore() {
	g.b.Helper()
	dir, dataDir := filepath.Join(g.r.Dir, "backup"), filepath.Join(g.r.Dir, "restored")
	run := func(args ...string) time.Duration {
		began := time.Now()
		if said, err := exec.CommandContext(g.b.Context(), builtPrograms(g.b).bizra, args...).CombinedOutput(); err != nil {
			g.b.Fatalf("bizra %v: %v: %s", args, err, said)
		}
		return time.Since(began).Round(time.Second / 10)
	}

	copied := run("ledger", "backup", "--node", g.r.Leader().Ready.HTTP, "--out", dir)
	restored := run("region", "recover", "--yes", "--backup", dir, "--data-dir", dataDir, "--operator-key", g.r.Operator)
	g.b.Logf("a backup of %d MiB was made in %v, and a voter of %d MiB recovered from it in %v",
		sizeOf(g.b, dir, ".")>>20, copied, sizeOf(g.b, dataDir, ".")>>20, restored)
}

// checkBounds fails if something grew that must not.
func (g *growth) checkBounds() {
	g.b.Helper()
	before, after := g.marks[1], g.marks[2]
	if limit := int64(growthMemory*float64(before.rss)) + growthMemoryBytes + growthEntryBytes*min(after.entries, 1<<20); before.entries >= growthCachesFull && after.rss > limit {
		g.b.Errorf("memory grew from %d to %d bytes with the ledger, at most %d", before.rss, after.rss, limit)
	}
	if after.snapshots == 0 {
		g.b.Errorf("no snapshot was taken")
	}
	if after.snapshotBytes > before.snapshotBytes+growthSnapshot {
		g.b.Errorf("a snapshot grew from %d to %d bytes with the ledger", before.snapshotBytes, after.snapshotBytes)
	}
	if limit := growthRestarts*before.restart + growthRestart; after.restart > limit {
		g.b.Errorf("starting again took %v with a tenth of the ledger, %v with all of it, at most %v",
			before.restart, after.restart, limit)
	}
}
