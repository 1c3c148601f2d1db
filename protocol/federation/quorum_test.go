package federation_test

import (
	"math/rand/v2"
	"testing"

	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// naiveQuorum counts up to the least number of regions above two thirds of n.
func naiveQuorum(n int) int {
	q := 0
	for !(q+q+q > n+n) {
		q++
	}
	return q
}

// naiveFaultsTolerated counts up to the greatest number of regions below one third of n.
func naiveFaultsTolerated(n int) int {
	f := 0
	for (f+1)+(f+1)+(f+1) < n {
		f++
	}
	return f
}

// TestQuorum_MatchesCounting checks for every number of regions that two quorums with the smallest overlap share more regions than
// may lie, and that the honest regions form a quorum.
func TestQuorum_MatchesCounting(t *testing.T) {
	for n := 1; n <= federation.RegionsMax; n++ {
		q, f := federation.Quorum(n), federation.FaultsTolerated(n)
		if q != naiveQuorum(n) || f != naiveFaultsTolerated(n) {
			t.Fatalf("%d regions: quorum %d and %d faults, counting gives %d and %d",
				n, q, f, naiveQuorum(n), naiveFaultsTolerated(n))
		}

		shared := 0 // by the first q regions and the last q
		for i := range n {
			if i < q && i >= n-q {
				shared++
			}
		}

		if shared <= f {
			t.Errorf("%d regions: two quorums of %d may share only %d, and %d may lie", n, q, shared, f)
		}
		if n-f < q {
			t.Errorf("%d regions: without %d liars, %d are left, and a quorum is %d", n, f, n-f, q)
		}
		if q < 1 || q > n || q > 100 {
			t.Errorf("%d regions: a quorum of %d", n, q)
		}
	}
	// With 6 regions, a quorum of 2f+1 = 3 is not safe, because two quorums of 3 may not overlap.
	if federation.Quorum(4) != 3 || federation.Quorum(6) != 5 || federation.Quorum(3) != 3 || federation.FaultsTolerated(3) != 0 || federation.Quorum(federation.RegionsMax) != 100 {
		t.Errorf("the quorums are not those of the design: %d of 4, %d of 6, %d of 3", federation.Quorum(4), federation.Quorum(6), federation.Quorum(3))
	}
}

// TestQuorum_RandomPairsShareHonestRegion checks in 50,000 random cases that two quorums share an honest region.
func TestQuorum_RandomPairsShareHonestRegion(t *testing.T) {
	seed := check.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	equivocations := 0 // cases in which both quorums had Byzantine regions
	for range 50_000 {
		n := 1 + rng.IntN(federation.RegionsMax)
		one, two, byzantine := rng.Perm(n)[:federation.Quorum(n)], rng.Perm(n)[:federation.Quorum(n)], map[int]bool{}
		for _, i := range rng.Perm(n)[:federation.FaultsTolerated(n)] {
			byzantine[i] = true
		}

		in := map[int]bool{}
		for _, i := range one {
			in[i] = true
		}

		honest, sharedByzantine := 0, 0
		for _, i := range two {
			switch {
			case in[i] && byzantine[i]:
				sharedByzantine++
			case in[i]:
				honest++
			}
		}

		if honest == 0 {
			t.Fatalf("seed %d: %d regions, liars %v: quorums %v and %v share no honest region",
				seed, n, byzantine, one, two)
		}
		if sharedByzantine > 0 {
			equivocations++
		}
	}

	if equivocations < 10_000 {
		t.Errorf("in only %d cases did a liar vote twice", equivocations)
	}
}
