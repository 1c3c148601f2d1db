package collector

import (
	"math"
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
)

func TestGCPercent(t *testing.T) {
	const mib, unlimited = 1 << 20, math.MaxInt64
	for _, c := range []struct {
		name        string
		live, limit uint64
		want        int
	}{
		{"before the first collection", 0, unlimited, 800},
		{"small heap", 8 * mib, unlimited, 800},
		{"medium heap", 120 * mib, unlimited, 200},
		{"machine with 1 GiB", 30 * mib, 1024 * mib, 200},
		{"large heap", 500 * mib, unlimited, 100},
		{"small container", 16 * mib, 256 * mib, 100},
	} {
		if got := gcPercent(ForNode, c.live, c.limit); got != c.want {
			t.Errorf("%s: GOGC is %d, want %d", c.name, got, c.want)
		}
	}
}

func TestTuneCollector_YieldsToGOGC(t *testing.T) {
	const given = 77
	defer debug.SetGCPercent(debug.SetGCPercent(given))
	runtime.GC()

	for variable, wantTuned := range map[string]bool{"": true, "77": false} {
		t.Setenv("GOGC", variable)
		debug.SetGCPercent(given)

		synctest.Test(t, func(t *testing.T) {
			stop := Tune(ForNode)
			defer stop()
			synctest.Wait()

			if got := debug.SetGCPercent(given); (got != given) != wantTuned {
				t.Errorf("with GOGC=%q, the percentage is %d", variable, got)
			}
		})
	}
}
