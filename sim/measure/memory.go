// Package measure prepares a process for benchmarking a simulation. It checks that enough memory is available, tunes
// the garbage collector, writes profiles, and defines the full-size benchmarks and their targets. These settings are
// process-wide, so package sim leaves them to the calling binary.
package measure

import (
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"runtime/metrics"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/internal/procfs"
	"github.com/bizra/bizra/sim"
)

// GiB is the unit in which users give memory.
const GiB = 1 << 30

// FreeMemory returns the bytes that this process can get: the least that the machine, a container and `ulimit -v`
// allow.
func FreeMemory() int64 {
	free := uint64(math.MaxInt64)
	if installed, err := memlimit.FromSystem(); err == nil {
		free = estimateAvailable(installed, procfs.Bytes("meminfo", "MemAvailable"))
	}
	if limit, err := memlimit.FromCgroup(); err == nil {
		free = min(free, limit)
	}

	var addresses unix.Rlimit
	reserved := procfs.Bytes("self/status", "VmSize")
	if reserved > 0 && unix.Getrlimit(unix.RLIMIT_AS, &addresses) == nil {
		free = min(free, addresses.Cur-uint64(reserved))
	}
	return int64(free)
}

// estimateAvailable returns the bytes that the system reports as available. If it reports none, as on macOS, other
// programs are assumed to use a third of the installed memory.
func estimateAvailable(installed uint64, reported int64) uint64 {
	if reported > 0 {
		return uint64(reported)
	}
	return installed / 3 * 2
}

// CheckMemory returns an error if a plan needs more than the free bytes. The error names a number of nodes that fits.
// To find one, CheckMemory calls resize for the same plan with fewer nodes.
func CheckMemory(plan sim.Plan, free int64, resize func(nodes int) (sim.Plan, error)) error {
	needed := plan.MemoryNeeded()
	if needed <= free {
		return nil
	}

	advice := "Use fewer nodes and regions, or a shorter workload"
	for nodes := roundBelow(plan.Config.Nodes); nodes > 0; nodes = roundBelow(nodes) {
		smaller, err := resize(nodes)
		if err == nil && smaller.MemoryNeeded() <= free {
			advice = fmt.Sprintf("Use --nodes %d, which fits in memory", nodes)
			break
		}
	}

	neededGiB := math.Ceil(10*float64(needed)/GiB) / 10
	freeGiB := math.Round(100*float64(free)/GiB) / 100
	return fmt.Errorf("this run requires about %v GiB of memory, but only %v GiB is available.\n%s. To try anyway, "+
		"use --memory %v",
		neededGiB, freeGiB, advice, neededGiB)
}

// roundBelow returns the largest number below n that has one significant digit, such as 9,000 for 10,000.
func roundBelow(n int) int {
	unit := 1
	for 10*unit < n {
		unit *= 10
	}
	return (n - 1) / unit * unit
}

// Settings of the garbage collector. A collection of 10,000 nodes takes seconds, so it must be rare.
const (
	budgetFactor     = 1.5 // garbage may fill the memory up to this multiple of the plan's estimate
	budgetBytesMin   = 1.75 * GiB
	budgetBytesMax   = 7.25 * GiB
	budgetShareMax   = 0.75 // of the free memory
	peakFactor       = 1.1  // of the budget, which leaves out the runtime's own memory
	limitShare       = 0.95 // of the free memory; the rest is for the program's code
	garbageShareMin  = 0.2  // of the live memory
	gcPercentMax     = 400
	hugePagesAtBytes = GiB / 2 // smaller runs would gain little
)

// TuneMemory prepares the process for a plan that fits into the free bytes. The caller must call adjust several times
// a second. GOGC or GOMEMLIMIT in the environment replace the tuning.
func TuneMemory(plan sim.Plan, free int64) (adjust func()) {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}

	needed := plan.MemoryNeeded()
	budget := memoryBudget(needed, free)
	if needed >= hugePagesAtBytes {
		useHugePages(max(needed, int64(budget)))
	}

	percent := gcPercentMax
	debug.SetGCPercent(percent)
	if os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}

	// The percentage lags behind a growing heap, and ignores the runtime's own memory. Go's limit covers both.
	debug.SetMemoryLimit(int64(limitShare * float64(free)))

	return func() {
		// Setting the percentage stops all goroutines.
		if wanted := gcPercent(budget); wanted != percent {
			percent = wanted
			debug.SetGCPercent(percent)
		}
	}
}

// PeakMemory estimates the bytes that a plan uses after [TuneMemory]. If memory is free, that is more than it needs.
func PeakMemory(plan sim.Plan, free int64) int64 {
	needed := plan.MemoryNeeded()
	return max(needed, int64(peakFactor*memoryBudget(needed, free)))
}

// memoryBudget returns the bytes that live memory and garbage may fill together.
func memoryBudget(needed, free int64) float64 {
	wanted := max(budgetBytesMin, budgetFactor*float64(needed))
	return min(wanted, budgetBytesMax, budgetShareMax*float64(free))
}

// gcPercent returns the value of GOGC with which garbage fills the budget, in bytes. A run that needs more still gets
// some room: if the budget were Go's memory limit, it would collect without pause.
func gcPercent(budget float64) int {
	heap := readBytes("/gc/heap/live:bytes")
	live := heap + readBytes("/memory/classes/heap/stacks:bytes")
	room := max(budget-live, garbageShareMin*live)

	// The percentage refers to what a collection scans; see https://go.dev/doc/gc-guide#GOGC.
	scanned := max(1, heap+readBytes("/gc/scan/stack:bytes"))
	return int(min(gcPercentMax, 100*room/scanned))
}

func readBytes(metric string) float64 {
	samples := []metrics.Sample{{Name: metric}}
	metrics.Read(samples)
	return float64(samples[0].Value.Uint64())
}
