package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
	"github.com/bizra/bizra/test/kit/wrongclock"
)

const (
	periodDays     = 4 // both limits.history_days and --keep
	periodsRun     = 5
	periodProofs   = 3000 // of each region and day, unless BIZRA_OPERATIONS says otherwise
	periodSteps    = 9    // of a session
	periodSamples  = 5    // of each time on the last day of a period; other days have one
	periodGrowthOK = 1.1  // the aim, from the second period to the last
)

// BenchmarkRetention runs four regions of real processes through five retention periods. All clocks leap from one day
// to the next. After each day, it measures disk, memory, start time and a new read replica's time to ready.
// BIZRA_VOTERS sets the voters of a region (default: 1), and BIZRA_PLOT names a file for the plot.
func BenchmarkRetention(b *testing.B) {
	for b.Loop() {
		run := startRetentionRun(b)

		var days []dayMetrics
		for day := 1; day <= periodsRun*periodDays; day++ {
			run.setClocksToDay(day)
			run.work()
			days = append(days, run.measure())
			fmt.Fprintf(os.Stderr, "day %2d: %+v\n", day, days[day-1])
		}

		run.verifyPrunedEntry()
		reportPeriods(b, days)
	}
}

type retentionRun struct {
	b       *testing.B
	regions []*Region
	agents  []*workload.Agent // one for each region
	own     *wrongclock.Program
	day     int
}

// dayMetrics are the measurements at the end of a day.
type dayMetrics struct {
	entries, first             int64
	diskMiB, raftMiB           float64 // a voter's whole data directory, and Raft's log in it
	archiveMiB                 float64
	memoryMiB                  float64 // resident without files, of a voter that never restarts
	startSeconds, readySeconds float64
}

func archiveOf(r *Region) string { return filepath.Join(r.Dir, "archive-"+r.Name) }

func startRetentionRun(b *testing.B) *retentionRun {
	b.Helper()
	policy := withoutQuotas(b)
	text, readErr := os.ReadFile(policy)
	text = bytes.Replace(text, []byte("history_days: 30"), fmt.Append(nil, "history_days: ", periodDays), 1)
	self, selfErr := os.Executable()
	if err := errors.Join(readErr, selfErr, os.WriteFile(policy, text, 0o600)); err != nil {
		b.Fatal(err)
	}

	options := Options{
		Name:       "years",
		Voters:     intFromEnv(b, "BIZRA_VOTERS", 1),
		Federation: []string{"--constitution", policy},
	}
	run := &retentionRun{b: b, regions: newFederation(b, options, "a", "b", "c", "d"), own: wrongclock.Copy(b, self, 0)}
	b.Cleanup(func() { run.own.Set(b, os.Getpid(), 0) })

	for _, r := range run.regions {
		for _, voter := range r.Voters {
			voter.flags = []string{"--keep", fmt.Sprint(periodDays, "d"), "--archive", archiveOf(r)}
		}
	}
	startAll(run.regions...)

	for _, r := range run.regions {
		agent := r.Agent("agent-"+r.Name, &workload.Record{}, r.Voters...)
		agent.Signer.Attachments = client.AttachmentsBeside
		run.agents = append(run.agents, agent)

		for _, voter := range r.Voters {
			r.MustBizra("log", "--node", voter.Ready.HTTP) // the first search starts the index of calls
		}
	}
	return run
}

// setClocksToDay sets the clocks of this process, of all nodes, and of the programs that start later.
func (p *retentionRun) setClocksToDay(day int) {
	p.day = day
	ahead := time.Duration(day-1) * 24 * time.Hour
	program := wrongclock.Copy(p.b, builtPrograms(p.b).bizra, ahead)

	p.own.Set(p.b, os.Getpid(), ahead)
	for _, r := range p.regions {
		r.binary = program.Path
		for _, voter := range r.Voters {
			program.Set(p.b, voter.Process().PID(), ahead)
		}
	}
}

// work submits the proofs of a day, one in each request, and then brings the archives up to date.
func (p *retentionRun) work() {
	sessions := intFromEnv(p.b, "BIZRA_OPERATIONS", periodProofs) / (1 + periodSteps)
	faults := make([]error, len(p.agents))
	var working sync.WaitGroup
	for i, agent := range p.agents {
		working.Go(func() {
			for n := 0; n < sessions && faults[i] == nil; n++ {
				faults[i] = runSession(p.b.Context(), agent, fmt.Sprintf("day-%d-%d", p.day, n))
			}
		})
	}

	working.Wait()
	if err := errors.Join(faults...); err != nil {
		p.b.Fatalf("day %d: %v", p.day, err)
	}

	for _, r := range p.regions {
		r.MustBizra("ledger", "backup", "--node", r.Voters[0].Ready.HTTP, "--out", archiveOf(r))
	}
}

func runSession(ctx context.Context, agent *workload.Agent, id string) error {
	agent.Record = &workload.Record{} // nobody reads it
	walk, err := agent.Open(ctx, id)
	for n := 0; n < periodSteps && err == nil; n++ {
		_, err = walk.Step(ctx)
	}
	return err
}

func (p *retentionRun) measure() (figures dayMetrics) {
	const mebibyte = 1 << 20
	region := p.regions[0]
	voter := region.Voters[0]
	steady := p.regions[1].Voters[0]
	figures.memoryMiB = float64(procStatusBytes(p.b, steady.Process().PID(), "RssAnon")) / mebibyte

	ledger := p.awaitPruning(voter)
	figures.entries = ledger.Size
	figures.first = ledger.First

	figures.readySeconds = p.medianSeconds(func() time.Duration {
		dir := filepath.Join(region.Dir, fmt.Sprint("replica-", len(region.others)))
		region.CreateReplicaDataDir(dir, voter, region.Operator)
		defer os.RemoveAll(dir)

		replica := region.Add(dir)
		took := timeToReady(replica, "--join", voter.Ready.Address)
		replica.Stop()
		return took
	})

	figures.diskMiB = float64(sizeOf(p.b, voter.DataDir, ".")) / mebibyte
	figures.raftMiB = float64(sizeOf(p.b, voter.DataDir, "raft")) / mebibyte
	figures.archiveMiB = float64(sizeOf(p.b, archiveOf(region), ".")) / mebibyte

	// This comes last. A node prunes soon after its start, so the next day need not last a minute.
	figures.startSeconds = p.medianSeconds(func() time.Duration {
		voter.Stop()
		return timeToReady(voter)
	})
	return figures
}

func timeToReady(n *Node, flags ...string) time.Duration {
	began := time.Now()
	n.Start(flags...)
	n.AwaitReady()
	return time.Since(began)
}

func (p *retentionRun) medianSeconds(sample func() time.Duration) float64 {
	times := []time.Duration{sample()}
	for p.day%periodDays == 0 && len(times) < periodSamples {
		times = append(times, sample())
	}

	slices.Sort(times)
	return times[len(times)/2].Round(time.Millisecond).Seconds()
}

// awaitPruning waits until a voter has today's snapshot, and has deleted what the one before allows.
func (p *retentionRun) awaitPruning(voter *Node) (ledger wire.LedgerStatus) {
	folder := snapshot.NewDir(snapshot.PathOf(filepath.Join(voter.DataDir, datadir.DirState)))
	Await(p.b, "wait until "+voter.Name+" has pruned", func(ctx context.Context) error {
		status, statusErr := voter.Status(ctx)
		kept, listErr := folder.List()
		if err := errors.Join(statusErr, listErr); err != nil {
			return err
		}

		ledger = status.Ledger
		hasTodays := len(kept) > 0 && kept[len(kept)-1].Horizon == ledger.Horizon
		if !hasTodays || ledger.First < kept[0].First() {
			return fmt.Errorf("its ledger begins at %d: %+v", ledger.First, status.Retention)
		}
		return nil
	})
	return ledger
}

// verifyPrunedEntry checks a proof of the first day in each region, which only the archive has.
func (p *retentionRun) verifyPrunedEntry() {
	const index = 10
	for _, r := range p.regions {
		status, err := r.Voters[0].Status(p.b.Context())
		if err != nil || status.Ledger.First <= index {
			p.b.Fatalf("region %s has not pruned entry %d: %+v, %v", r.Name, index, status, err)
		}

		bundle := filepath.Join(r.Dir, r.Name+".bundle.json")
		r.MustBizra("bundle", fmt.Sprint(index), "--node", r.Voters[0].Ready.HTTP, "--out", bundle)
		r.MustBizra("verify", bundle, "--federation", r.Document)
	}
}
