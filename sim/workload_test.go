package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/sim/report"
)

// twoRegions returns the cheapest plan in which proofs are attested: the first of two regions receives them for two
// seconds.
func twoRegions(proofs int) Plan {
	return Plan{
		Config: world.Config{Regions: 2, Voters: 1},
		Work:   Workload{Turns: 1, Rate: proofs / 2, Duration: 2 * time.Second},
	}
}

// TestWorkload sends one region more bad proofs in a minute than one agent may.
func TestWorkload(t *testing.T) {
	const proofs, bad = 1440, 1440 / badEvery
	rep := simulate(t, twoRegions(proofs))
	if !rep.OK() || rep.Count(report.StatusNotChecked) != 0 {
		t.Fatalf("broken: %v, invariants: %v", rep.Broken, rep.Invariants)
	}

	p := rep.Proofs
	if p.Submitted < proofs || p.Bad != bad || p.Denied != bad || p.Attested != p.Submitted-bad-p.Declined {
		t.Errorf("want %d proofs, of which %d are bad and denied and the others attested: %+v", proofs, bad, p)
	}
	if p.Transitions < proofs*7/10 || p.Sessions < proofs/20 || p.Licensed < p.Sessions || p.Trades < proofs/20 {
		t.Errorf("too few transitions, whole sessions, licenses or trades: %+v", p)
	}

	for _, g := range gates() {
		if n := rep.DeniedByGate[g.name]; n != bad/len(gates()) {
			t.Errorf("the gate %s denied %d proofs, want %d", g.name, n, bad/len(gates()))
		}
	}

	if len(rep.Epochs) > 0 {
		t.Errorf("the epochs are %v, want none", rep.Epochs)
	}
	if want := (report.Working{Regions: 1, AtOnce: 1, Share: 0.5}); rep.Working != want {
		t.Errorf("regions with work: %+v, want %+v", rep.Working, want)
	}
}

// TestWorkload_CountsConcurrentRegions lets two regions take turns four times a second.
func TestWorkload_CountsConcurrentRegions(t *testing.T) {
	p := twoRegions(16)
	p.Work.Turns = 8
	if rep, want := simulate(t, p), (report.Working{Regions: 2, AtOnce: 2, Share: 1}); rep.Working != want {
		t.Errorf("regions with work: %+v, want %+v", rep.Working, want)
	}
}

// TestWorkload_DetectsMisconfiguredGates runs the workload under constitutions that differ from the default one, which
// it expects.
func TestWorkload_DetectsMisconfiguredGates(t *testing.T) {
	for name, c := range map[string]struct {
		change          func(*constitution.Constitution)
		invariant, want string
		proofs          int // a run of 360 has a runaway
	}{
		"no rules": {
			func(c *constitution.Constitution) { c.Rules = nil }, invariant.Bad,
			"a proof that the ethics gate should have denied", 300,
		},
		"no least SNR": {
			func(c *constitution.Constitution) { c.Thresholds.SNRMin = 0.5 }, invariant.Bad,
			"approval-needed claimed-snr gate in a denied a proof that only the snr gate should deny", 300,
		},
		"a rule against reading": {func(c *constitution.Constitution) {
			c.Rules = append(c.Rules, fsmtest.Constitution("{version: 1, rules: [{name: blind, deny: {does: read}, message: Do not read.}]}").Rules...)
		}, invariant.Valid, "the ethics gate in a denied a valid proof", 300},
		"no breaker": {
			func(c *constitution.Constitution) { c.Breaker.OpenBelow = 0 }, invariant.Bad,
			"a proof that the breaker gate should have denied", 360,
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := twoRegions(c.proofs)
			p.Config.Change = func(d *federation.Document) { c.change(&d.Constitution) }
			rep := simulate(t, p)
			if rep.OK() || rep.Broken[0].Invariant != c.invariant || !strings.Contains(rep.Broken[0].What, c.want) {
				t.Fatalf("broken: %v, want %q", rep.Broken, c.want)
			}
		})
	}
}

// TestWorkload_StaysValidUnderClockFaults checks that the workload stays valid when clocks are far off, and when
// licenses lapse.
func TestWorkload_StaysValidUnderClockFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault string
		shows func(report.Proofs) bool
	}{
		"a clock that is far behind": {
			"{kind: clock-skew, named: [a], delay: -10m, at: 1s, for: 10s}",
			func(p report.Proofs) bool { return p.Failed > 0 },
		},
		"a day that goes by": {
			"{kind: leap, at: 1s, for: 50ms, every: 100ms, times: 26}",
			func(p report.Proofs) bool { return p.Licensed > 0 && p.Licensed < (p.Transitions-p.Sessions)/3 }, // of the calls
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := ReadScenario(strings.NewReader("{nodes: 2, regions: 2, turns: 1, rate: 20, duration: 18s, faults: ["+c.fault+"]}"), name)
			if err != nil {
				t.Fatal(err)
			}

			p, err := s.Plan(false)
			if err != nil {
				t.Fatal(err)
			}
			if rep := simulate(t, p); !rep.OK() || !c.shows(rep.Proofs) || rep.Proofs.Sessions == 0 {
				t.Errorf("broken: %v, proofs: %+v", rep.Broken, rep.Proofs)
			}
		})
	}
}
