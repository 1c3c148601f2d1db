package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/internal/procfs"
	"github.com/bizra/bizra/test/kit/check"
)

// jobCost is what one job has used.
type jobCost struct {
	client, server, wall time.Duration
	clientMiB, serverMiB int64 // at their peaks
}

func (c jobCost) cpu() float64 { return (c.client + c.server).Seconds() }

func (c jobCost) String() string {
	return fmt.Sprintf("%.3f + %.3f; %.2f; %d / %d", c.client.Seconds(), c.server.Seconds(), c.wall.Seconds(), c.clientMiB, c.serverMiB)
}

// costTable has the costs of jobs at two sizes.
type costTable struct {
	tb       testing.TB
	selected *regexp.Regexp // the jobs to run
	server   func() int     // returns the process that serves them

	jobs   []string
	costs  map[string][]jobCost // the smaller size first
	floors map[string]string    // the job that is another one's floor
}

func newCostTable(tb testing.TB, server func() int) *costTable {
	tb.Helper()
	return &costTable{
		tb: tb, selected: regexp.MustCompile(os.Getenv("BIZRA_JOBS")), server: server,
		costs: map[string][]jobCost{}, floors: map[string]string{},
	}
}

// cpuTimeOf returns the CPU time of a process, or 0 if it has ended.
func cpuTimeOf(pid int) time.Duration {
	const schedulerClock = 2 // as in clock_getcpuclockid(3)

	var used unix.Timespec
	_ = unix.ClockGettime(int32(^pid<<3|schedulerClock), &used)
	return time.Duration(used.Nano())
}

func peakMiBOf(pid int) int64 { return procfs.Bytes(fmt.Sprint(pid, "/status"), "VmHWM") >> 20 }

// measure runs a job, if it is selected. The job returns the cost of its client.
func (t *costTable) measure(name string, job func() jobCost) {
	if !t.selected.MatchString(name) {
		return
	}

	server := t.server()
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", server), []byte("5"), 0) // resets its peak
	before, began := cpuTimeOf(server), time.Now()
	cost := job()
	if t.server() != server {
		server, before = t.server(), 0
	}

	cost.wall, cost.server, cost.serverMiB = time.Since(began), cpuTimeOf(server)-before, peakMiBOf(server)
	if t.costs[name] == nil {
		t.jobs = append(t.jobs, name)
	}
	t.costs[name] = append(t.costs[name], cost)
	fmt.Fprintf(os.Stderr, "%s: %v\n", name, cost)
}

// measureBest measures a quick job three times, and keeps the lowest cost.
func (t *costTable) measureBest(name string, job func() jobCost) {
	earlier := len(t.costs[name])
	for range 3 {
		t.measure(name, job)
	}
	if runs := t.costs[name][earlier:]; len(runs) > 0 {
		best := slices.MinFunc(runs, func(a, b jobCost) int { return int(a.client + a.server - b.client - b.server) })
		t.costs[name] = append(t.costs[name][:earlier], best)
	}
}

// run runs a command to its end, which must have one of the exit codes, or 0 without any.
func (t *costTable) run(c *exec.Cmd, codes ...int) (cost jobCost) {
	var stderr bytes.Buffer
	c.Stdout, c.Stderr = io.Discard, &stderr
	check.NoError(t.tb, c.Start())

	// The peak in the usage of a child would include the memory of this process.
	ended := make(chan error)
	go func() { ended <- c.Wait() }()
	for poll := time.Tick(10 * time.Millisecond); ; {
		select {
		case <-poll:
			cost.clientMiB = max(cost.clientMiB, peakMiBOf(c.Process.Pid))
		case err := <-ended:
			if err != nil && !slices.Contains(codes, c.ProcessState.ExitCode()) {
				t.tb.Errorf("%s: %v: %s", c, err, &stderr)
			}
			cost.client = c.ProcessState.UserTime() + c.ProcessState.SystemTime()
			return cost
		}
	}
}

// last returns the cost of a job at the latest size.
func (t *costTable) last(name string) jobCost {
	if costs := t.costs[name]; len(costs) > 0 {
		return costs[len(costs)-1]
	}
	return jobCost{}
}

func (t *costTable) print(small, large int) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\nEach cost is: CPU seconds of the client + the server; wall seconds; peak MiB of the client / the server.")
	fmt.Fprintf(w, "job\t%d calls\t%d calls\tCPU ratio\ttimes its floor\n", small, large)
	for _, name := range t.jobs {
		first, last := t.costs[name][0], t.last(name)
		floor := ""
		if cost := t.last(t.floors[name]); cost.client > 0 {
			floor = fmt.Sprintf("%.1f (%s)", last.cpu()/cost.client.Seconds(), t.floors[name])
		}
		fmt.Fprintf(w, "%s\t%v\t%v\t%.1f\t%s\n", name, first, last, last.cpu()/first.cpu(), floor)
	}
	check.NoError(t.tb, w.Flush())
}
