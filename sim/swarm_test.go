package sim

import (
	"fmt"
	"os"
	"strconv"
	"testing"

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

// TestSwarm_IsDeterministicAndDrawsEveryFault checks that equal seeds give equal plans, and that every kind of fault
// occurs.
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
