// Package collector tunes the garbage collector of a busy process.
package collector

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// By default, Go collects garbage whenever the heap has doubled. A node's live heap is small, so a busy node would
// collect many times a second. These settings give a small heap more room. A large heap keeps Go's default.
const (
	garbageBytes     = 64 << 20 // wanted between two collections
	garbageShareMax  = 1.0 / 16 // of the memory limit, which is GOMEMLIMIT or follows from that of the container
	gcPercentDefault = 100
	gcPercentMax     = 400 // bounds the garbage if the heap grows between two adjustments
	gcPercentStep    = 50  // a change stops all goroutines, so small ones are left out
	gcAdjustInterval = time.Second
)

// Tune adjusts the garbage collector of the process until stop is called. It does nothing if GOGC is set.
func Tune() (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}

	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	percent := gcPercentDefault

	var task periodic.Task
	task.Start(0, func() time.Duration {
		metrics.Read(samples)
		wanted := gcPercent(samples[0].Value.Uint64(), samples[1].Value.Uint64())
		if wanted != percent {
			percent = wanted
			debug.SetGCPercent(percent)
		}
		return gcAdjustInterval
	})

	return func() {
		task.Stop()
		debug.SetGCPercent(gcPercentDefault)
	}
}

// gcPercent returns the value of GOGC for a live heap under a memory limit.
func gcPercent(liveBytes, limitBytes uint64) int {
	room := min(garbageBytes, garbageShareMax*float64(limitBytes))
	percent := int(min(gcPercentMax, 100*room/float64(max(liveBytes, 1))))

	return max(gcPercentDefault, percent-percent%gcPercentStep)
}
