package sim

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// TestSwarm runs random plans: usually eight faults in a small federation. BIZRA_SEED sets the first seed, and
// BIZRA_SWARM the number of runs.
func TestSwarm(t *testing.T) {
	check.E2E(t)

	seed, runs := uint64(9), 1
	if text := os.Getenv("BIZRA_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	if text := os.Getenv("BIZRA_SWARM"); text != "" {
		var err error
		if runs, err = strconv.Atoi(text); err != nil {
			t.Fatal(err)
		}
	}
	for i := range runs {
		seed := seed + uint64(i)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			// The test's own log is lost if a node panics or the test times out.
			fmt.Fprintf(os.Stderr, "To rerun this plan: BIZRA_E2E=1 BIZRA_SEED=%d go test ./sim -count=1 -run '^TestSwarm$'\n",
				seed)
			t.Log(SeedCaveat)

			plan, err := Swarm(seed)
			if err != nil {
				t.Fatal(err)
			}
			rep, err := Simulate(t.Context(), plan, nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range rep.Broken {
				t.Errorf("%s at %.1f s: %s\n%v", b.Invariant, b.At, b.What, b.Last)
			}
			effects := 0
			for _, f := range rep.Faults {
				t.Logf("%s from %.0f s to %.0f s: %d times", f.Name, f.From, f.Until, f.Count)
				effects += f.Count
			}
			if effects == 0 || rep.Proofs.Attested == 0 {
				t.Errorf("nothing happened: %d effects, %+v", effects, rep.Proofs)
			}
		})
	}
}

// TestSwarm_IsDeterministicAndDrawsEveryFault checks that equal seeds give equal plans, and that every kind of fault occurs.
func TestSwarm_IsDeterministicAndDrawsEveryFault(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(200) {
		a, err := Swarm(seed)
		if err != nil {
			t.Fatal(err)
		}

		b, _ := Swarm(seed)
		if describePlan(a) != describePlan(b) {
			t.Fatalf("seed %d: %s and then %s", seed, describePlan(a), describePlan(b))
		}

		p := a.withDefaults()
		if err := p.validate(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}

		for _, f := range a.Faults {
			drawn[f.Fault.Name()] = true
		}
	}

	for _, kind := range swarmKinds() {
		if !drawn[kind] {
			t.Errorf("%s is never drawn", kind)
		}
	}
}

// TestRegionFault_BadEntryMayStopOwnReadReplicas: a member stops if most of its voters serve a bad entry. That breaks no
// invariant, also if the member was restarted before.
func TestRegionFault_BadEntryMayStopOwnReadReplicas(t *testing.T) {
	for _, kind := range []string{"restart", "wipe"} {
		t.Run(kind, func(t *testing.T) {
			simulateFaults(t, nil,
				"{kind: "+kind+", target: read-replicas, named: [b], for: 1s}",
				"{kind: bad-entry, named: [b], at: 3s}")
		})
	}
}

// TestPeerFault_EclipseWithoutVictimIsSkipped: the only member of a region cannot surround itself.
func TestPeerFault_EclipseWithoutVictimIsSkipped(t *testing.T) {
	withTestbed(t, func(c *world.Config) { c.ReadReplicas = 1 }, func(t *testing.T, w *testbed) {
		fault, err := NewFault(FaultConfig{Kind: "eclipse"})
		if err != nil {
			t.Fatal(err)
		}

		err = fault.Begin(w)
		if !errors.Is(err, errNoTarget) {
			t.Fatalf("got %v, want %v", err, errNoTarget)
		}
		if fault.affects(fault.victims[0]) {
			t.Error("the fault still holds its attacker")
		}
	})
}

// TestPeerFault_SybilPeersDependOnlyOnSeed checks that two runs of a plan have the same peers, including those that a fault adds.
func TestPeerFault_SybilPeersDependOnlyOnSeed(t *testing.T) {
	check.E2E(t)

	senders := func() map[peer.ID]bool {
		var mu sync.Mutex
		seen := map[peer.ID]bool{}
		tap := func(from, _ peer.ID, _ protocol.ID, _ []byte) {
			mu.Lock()
			defer mu.Unlock()
			seen[from] = true
		}

		simulateFaults(t, tap, "{kind: sybil}", "{kind: sybil}")
		return seen
	}

	const want = 8 + 2 + 2 // the nodes, and the strangers of each fault
	first, second := senders(), senders()
	if len(first) != want || !maps.Equal(first, second) {
		t.Errorf("two runs had the senders %v and %v, want the same %d", first, second, want)
	}
}

// simulateFaults runs four regions with a voter and a member each. Every fault must take effect and break no invariant.
func simulateFaults(t *testing.T, tap func(from, to peer.ID, proto protocol.ID, data []byte), faults ...string) {
	t.Helper()

	const size = "nodes: 8, regions: 4, voters: 1, turns: 20, rate: 2, duration: 6s"
	text := fmt.Sprintf("{%s, faults: [%s]}", size, strings.Join(faults, ", "))
	scenario, err := ReadScenario(strings.NewReader(text), t.Name())
	if err != nil {
		t.Fatal(err)
	}

	plan, err := scenario.Plan(false)
	if err != nil {
		t.Fatal(err)
	}
	plan.Config.Tap = tap

	rep, err := Simulate(t.Context(), plan, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, broken := range rep.Broken {
		t.Errorf("the run violated %q: %s", broken.Invariant, broken.What)
	}
	for _, fault := range rep.Faults {
		if !fault.TookEffect {
			t.Errorf("%s had no effect", fault.Name)
		}
	}
}

func describePlan(p Plan) string {
	text := fmt.Sprintf("%s %d %d %d %+v", p.Name, p.Config.Nodes, p.Config.Regions, p.Config.Voters, p.Work)
	for _, f := range p.Faults {
		text += fmt.Sprintf(" %s %v %v", f.Fault.Name(), f.From, f.Until)
	}
	return text
}
