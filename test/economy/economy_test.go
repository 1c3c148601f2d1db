package economy

import (
	"flag"
	"reflect"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

func simulate(t *testing.T, cfg Config) *Report {
	t.Helper()
	r, err := run(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("seed %d %-8s Gini %.3f served %.2f welfare %.3f sales %d refused %d dodged %d; attackers %d: units %.3f declared %.3f net %.0f of %.0f (%.3f/h, %.3f a unit-hour), honest %.3f/h, %.3f",
		cfg.Seed, r.Attack, r.Gini, r.Served, r.Welfare, r.Sales, r.Refused, r.Dodged, r.Attackers, r.AttackerUnits, r.AttackerDeclared,
		r.AttackerNet, r.AttackerPurse, r.AttackerNetHour, r.AttackerUnitHour, r.HonestNetHour, r.HonestUnitHour)
	t.Logf("largest share %.2f, welfare of first come %.3f", r.Largest, r.FirstCome)
	return r
}

var full = flag.Bool("full", false, "simulate 1,000 owners for three days, as docs/reference/market.md does")

// TestAttacks checks the outcome of each attack.
func TestAttacks(t *testing.T) {
	cfg := Config{Seed: 7, Owners: check.ByTier(100, 200), For: time.Duration(check.ByTier(24, 48)) * time.Hour}
	if *full {
		cfg = Config{Seed: 1}.withDefaults()
	}

	reports := map[Attack]*Report{}
	for _, a := range []Attack{Calm, Hoard, Split, Time, Dodge, Foresee, Collude} {
		cfg.Attack = a
		r := simulate(t, cfg)
		reports[a] = r
		if r.Broken != 0 || len(r.Hours) != cfg.hours() || r.Sales == 0 {
			t.Errorf("%s: %d hours, %d of them broke a promise", a, len(r.Hours), r.Broken)
		}
	}

	if r := reports[Hoard]; r.Largest > 0.5 || r.AttackerNet >= 0 {
		t.Errorf("one owner holds %.2f of the units and gains %.0f, want at most half and a loss", r.Largest, r.AttackerNet)
	}
	if r := reports[Split]; r.AttackerNetHour <= 0 {
		t.Errorf("a name at the lowest price gains %.2f an hour, want the gain that the documentation warns of", r.AttackerNetHour)
	}
	if r, early := reports[Dodge], reports[Foresee]; r.Dodged != 0 || r.AttackerNet >= 0 || r.Served <= early.Served {
		t.Errorf("late raises dodge %d sales, gain %.0f and leave %.2f of demand served; want none, a loss, and above %.2f",
			r.Dodged, r.AttackerNet, r.Served, early.Served)
	}
	if r := reports[Foresee]; r.Dodged == 0 || r.AttackerNetHour <= r.HonestNetHour {
		t.Errorf("who dodges %d sales gains %.2f an hour, others %.2f", r.Dodged, r.AttackerNetHour, r.HonestNetHour)
	}
	if r := reports[Collude]; r.AttackerNet >= 0 || r.HonestNetHour <= 0 {
		t.Errorf("a ring holds %.2f of the units for %.0f, others gain %.2f an hour",
			r.AttackerUnits, r.AttackerNet, r.HonestNetHour)
	}
}

func TestRun_IsDeterministic(t *testing.T) {
	cfg := Config{Seed: 3, Owners: 60, For: 12 * time.Hour, Attack: Hoard}
	one, two := simulate(t, cfg), simulate(t, cfg)
	if !reflect.DeepEqual(one, two) {
		t.Error("the same seed gave two reports")
	}
	cfg.Seed++
	if reflect.DeepEqual(one.Hours, simulate(t, cfg).Hours) {
		t.Error("another seed gave the same hours")
	}
}
