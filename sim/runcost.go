package sim

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/procfs"
	"github.com/bizra/bizra/sim/report"
)

// runCost is the cost of a run on this machine.
type runCost struct {
	wall, cpu  time.Duration
	goroutines int
	phases     []report.Phase
}

// update adds what was used since the last call to a phase and to the total.
func (u *runCost) update(phase string, wall, cpu time.Duration) {
	if k := len(u.phases); k == 0 || u.phases[k-1].Name != phase {
		u.phases = append(u.phases, report.Phase{Name: phase})
	}
	last := &u.phases[len(u.phases)-1]
	last.WallSeconds += (wall - u.wall).Seconds()
	last.CPUSeconds += (cpu - u.cpu).Seconds()
	u.wall = wall
	u.cpu = cpu
}

// watchRun measures a run in real time and reports its progress, until the caller calls stop.
func watchRun(s shape, progress func(Progress)) (stop func() runCost) {
	began := time.Now()
	cpu := processCPUTime()
	var u runCost
	var task periodic.Task
	sample := func() Progress {
		p := s.currentProgress()
		u.goroutines = max(u.goroutines, runtime.NumGoroutine())
		u.update(p.Phase, time.Since(began), processCPUTime()-cpu)
		return p
	}

	task.Start(0, func() time.Duration {
		if p := sample(); progress != nil {
			progress(p)
		}
		return progressInterval
	})

	return func() runCost {
		task.Stop()
		sample()
		return u
	}
}

func (u runCost) addTo(r *report.Report) {
	r.WallSeconds = u.wall.Seconds()
	r.CPUSeconds = u.cpu.Seconds()
	r.GoroutinesMax = u.goroutines
	r.PeakRSSBytes = peakMemory()
	r.Phases = u.phases
}

// processCPUTime returns the CPU time that this process has used, or 0 if the system does not report it.
func processCPUTime() time.Duration {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// peakMemory returns the peak memory of this process in bytes. On Linux it reads /proc, because getrusage includes the
// program that started this one.
func peakMemory() int64 {
	if peak := procfs.Bytes("self/status", "VmHWM"); peak > 0 {
		return peak
	}

	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	if runtime.GOOS == "darwin" {
		return u.Maxrss
	}
	return u.Maxrss << 10
}

// describeMachine describes this machine.
func describeMachine() report.Machine {
	return report.Machine{
		CPUs:   runtime.GOMAXPROCS(0),
		Model:  procfs.Field("cpuinfo", "model name"),
		Memory: procfs.Bytes("meminfo", "MemTotal"),
		Go:     runtime.Version(),
		OS:     runtime.GOOS,
		Arch:   runtime.GOARCH,
	}
}
