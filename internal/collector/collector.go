// Package collector tunes the garbage collector of a busy process.
package collector

import (
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/bizra/bizra/internal/periodic"
)

// By default, Go collects garbage whenever the heap has doubled. A node's live heap is small, so a busy node would
// collect many times a second. These settings give a small heap more room. A large heap keeps Go's default.
const (
	garbageShareMax  = 1.0 / 16 // of the least of GOMEMLIMIT, the container's limit and the machine's memory
	gcPercentDefault = 100
	gcPercentMax     = 800 // bounds the garbage if the heap grows between two adjustments
	gcPercentStep    = 50  // a change stops all goroutines, so small ones are left out
	gcAdjustInterval = time.Second
)

// The bytes of garbage that are wanted between two collections.
const (
	ForNode = 256 << 20
	ForJob  = 64 << 20 // a backup, an audit or a restore, which may run beside a node
)

// Tune adjusts the garbage collector of the process until stop is called. It does nothing if GOGC is set.
func Tune(garbageBytes uint64) (stop func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}

	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	percent := gcPercentDefault

	// Outside a container, nothing else tells the runtime that the machine is small.
	machineBytes, err := memlimit.FromSystem()
	if err != nil {
		machineBytes = math.MaxUint64
	}

	var task periodic.Task
	task.Start(0, func() time.Duration {
		metrics.Read(samples)
		wanted := gcPercent(garbageBytes, samples[0].Value.Uint64(), min(samples[1].Value.Uint64(), machineBytes))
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
func gcPercent(garbageBytes, liveBytes, limitBytes uint64) int {
	room := min(float64(garbageBytes), garbageShareMax*float64(limitBytes))
	percent := int(min(gcPercentMax, 100*room/float64(max(liveBytes, 1))))

	return max(gcPercentDefault, percent-percent%gcPercentStep)
}
