package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/workload"
)

// awaitAttested waits until acknowledged proofs are attested.
func awaitAttested(t *testing.T, a *workload.Agent, acked []workload.Acked) {
	t.Helper()
	for _, x := range acked {
		ctx, cancel := context.WithTimeout(t.Context(), 2*Patience)
		_, err := a.Client.Await(ctx, x.Receipt.Digest, outcome.FinalityAttested)
		cancel()
		if err != nil {
			t.Fatalf("entry %d: %v", *x.Receipt.Index, err)
		}
	}
}

// TestFederation_SurvivesPartitions partitions four regions of real processes: one from the others, then two from two.
// Then it kills one region. Without a quorum, new proofs are not attested, but none is lost. They are attested when the
// regions are connected again.
func TestFederation_SurvivesPartitions(t *testing.T) {
	f, links := BootstrapLinked(t, Options{Name: "pieces", Voters: 1}, "a", "b", "c", "d")
	var record workload.Record
	agents := make([]*workload.Agent, len(f))
	for i, r := range f {
		agents[i] = r.Agent("agent-"+r.Name, &record, r.Voters...)
	}
	step := func(i int, session string) workload.Acked {
		t.Helper()
		return mustAck(t, agents[i], workload.OpenStep(f[i].Name, session))
	}
	for i := range f {
		awaitAttested(t, agents[i], []workload.Acked{step(i, "whole")})
	}

	unattested := func(i int, session string) []workload.Acked {
		t.Helper()
		acked := step(i, session)
		ctx, cancel := context.WithTimeout(t.Context(), unattestedFor)
		defer cancel()
		if r, err := agents[i].Client.Await(ctx, acked.Receipt.Digest, outcome.FinalityAttested); err == nil {
			t.Fatalf("%s was attested across a cut: %+v", f[i].Name, r)
		}
		return []workload.Acked{acked}
	}

	links.Cut(f[:1], f[1:], true)
	alone := unattested(0, "alone")
	awaitAttested(t, agents[1], []workload.Acked{step(1, "without-a")})
	lostOne := links.Lost()
	links.Cut(f[:1], f[1:], false)
	from := time.Now()
	awaitAttested(t, agents[0], alone)
	t.Logf("the region that was cut off was attested %v after the cut healed", time.Since(from).Round(time.Millisecond))

	links.Cut(f[:2], f[2:], true)
	var halves [][]workload.Acked
	for i := range f {
		halves = append(halves, unattested(i, "half"))
	}
	lostTwo := links.Lost()
	links.Cut(f[:2], f[2:], false)
	for i := range f {
		awaitAttested(t, agents[i], halves[i])
	}
	if lostOne == 0 || lostTwo <= lostOne {
		t.Errorf("nothing was lost in the cuts: %d and %d datagrams", lostOne, lostTwo-lostOne)
	}

	for _, v := range f[3].Voters {
		v.Kill()
	}
	var missed []workload.Acked
	for n := range 10 {
		missed = append(missed, step(0, fmt.Sprintf("without-d-%d", n)))
	}
	awaitAttested(t, agents[0], missed)
	for _, v := range f[3].Voters {
		v.Start()
	}
	for _, v := range f[3].Voters {
		v.AwaitReady()
	}
	awaitAttested(t, agents[3], []workload.Acked{step(3, "again")})
	links.Cut(f[2:3], append(append([]*Region(nil), f[:2]...), f[3]), true) // now d's vote is needed
	awaitAttested(t, agents[0], []workload.Acked{step(0, "by-d")})
	links.Cut(f[2:3], append(append([]*Region(nil), f[:2]...), f[3]), false)
	for i := range f {
		checkVoters(t, f[i].Voters, ackedInRegion(&record, f[i].Name))
	}
}

// ackedInRegion returns the acknowledged proofs of a region.
func ackedInRegion(record *workload.Record, region string) (of []workload.Acked) {
	for _, a := range record.Acked() {
		if a.Receipt.Region == region {
			of = append(of, a)
		}
	}
	return of
}
