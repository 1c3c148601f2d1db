package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/procfs"
	"github.com/bizra/bizra/test/kit/proc"
)

// start starts this program as one of the measured servers. The first word of command selects the server. Its output
// goes to the file log.
func start(ctx context.Context, log string, command ...string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}

	out, err := os.Create(log) //nolint:gosec // in a folder of the benchmark's own
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", command[0], err)
	}
	defer out.Close() // the process has its own descriptor

	c := exec.CommandContext(ctx, self, command...) //nolint:gosec // this program
	c.Stdout = out
	c.Stderr = out
	c.SysProcAttr = endWithParent()
	if err := c.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", command[0], err)
	}
	return c, nil
}

// await polls until try succeeds, for at most patience.
func await(ctx context.Context, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return proc.Poll(ctx, "wait for "+what, try)
}

// servers are processes that run this program.
type servers []*exec.Cmd

func (s servers) pids() []int {
	pids := make([]int, len(s))
	for i, c := range s {
		pids[i] = c.Process.Pid
	}
	return pids
}

// end kills all servers and waits until they have exited. Their data is no longer needed.
func (s servers) end() {
	for _, c := range s {
		_ = c.Process.Kill() // an error says that it has ended
	}
	for _, c := range s {
		_ = c.Wait() // it was killed
	}
}

// freeAddresses returns n loopback addresses with free ports.
func freeAddresses(n int) ([]string, error) {
	addresses := make([]string, n)
	for i := range addresses {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, fmt.Errorf("find a free port: %w", err)
		}
		defer l.Close() //nolint:gocritic // keep all ports in use until all are found, so that none is found twice
		addresses[i] = l.Addr().String()
	}
	return addresses, nil
}

// idleCost is what three voters cost while nothing happens.
type idleCost struct {
	MemoryBytes   int64   `json:"memory_bytes"`           // largest resident set size of a voter
	Wakeups       float64 `json:"leader_wakeups_per_sec"` // voluntary context switches
	LoopbackBytes float64 `json:"loopback_bytes_per_sec"` // of the whole network namespace, with IP headers
}

func (c idleCost) String() string {
	const gigabytesADay = 24 * 60 * 60 / 1e9
	return fmt.Sprintf("An idle voter takes %s of memory. The leader wakes %.0f times a second, "+
		"and loopback carries %.2f GB a day.", mebibytes(c.MemoryBytes), c.Wakeups, c.LoopbackBytes*gigabytesADay)
}

// idle waits while nothing happens. It takes the rates from the second half, when the start is over.
func (r *region) idle(ctx context.Context, wait time.Duration) (cost idleCost, err error) {
	leader := r.voters[r.leader].PID()
	if err := periodic.Sleep(ctx, wait/2); err != nil {
		return cost, err
	}

	began := time.Now()
	wakeups := wakeupsOf(leader)
	traffic := loopbackBytes()
	if err := periodic.Sleep(ctx, wait/2); err != nil {
		return cost, err
	}

	seconds := time.Since(began).Seconds()
	cost.Wakeups = float64(wakeupsOf(leader)-wakeups) / seconds
	cost.LoopbackBytes = float64(loopbackBytes()-traffic) / seconds
	for _, voter := range r.voters {
		cost.MemoryBytes = max(cost.MemoryBytes, procfs.Bytes(fmt.Sprintf("%d/status", voter.PID()), "VmRSS"))
	}
	return cost, nil
}

// wakeupsOf returns how often the threads of a process have gone to sleep. It is 0 on systems other than Linux.
func wakeupsOf(pid int) (sum int64) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, thread := range threads {
		field := procfs.Field(fmt.Sprintf("%d/task/%s/status", pid, thread.Name()), "voluntary_ctxt_switches")
		switches, _ := strconv.ParseInt(field, 10, 64) // the thread may have ended
		sum += switches
	}
	return sum
}

// loopbackBytes returns the bytes that loopback has carried. It is 0 on systems other than Linux.
func loopbackBytes() (bytes int64) {
	table, _ := os.ReadFile("/proc/net/dev")
	if _, row, found := strings.Cut(string(table), " lo:"); found {
		_, _ = fmt.Sscan(row, &bytes) // the first column
	}
	return bytes
}

// timed runs a load, waits until all servers have the acknowledged operations, and measures the processor time.
func timed(ctx context.Context, sys system, work load, round int) (measured, error) {
	ask, err := sys.ask(ctx, work, round)
	if err != nil {
		return measured{}, err
	}

	servers := &cpuMeter{pids: sys.pids()}
	clients := &cpuMeter{pids: []int{os.Getpid()}}
	if err := errors.Join(servers.reset(), clients.reset()); err != nil {
		return measured{}, err
	}

	m, err := runRound(ctx, sys, work, ask)
	if err != nil {
		return m, err
	}

	ended := time.Now()
	clientCPU, err := clients.read(work.operations())
	if err != nil {
		return m, err
	}

	if err := sys.settle(ctx); err != nil {
		return m, err
	}
	m.Behind = time.Since(ended).Seconds()

	serverCPU, err := servers.read(work.operations())
	m.ClientMicros = clientCPU.total
	m.ServerMicros = serverCPU.total
	m.BusiestMicros = serverCPU.busiest
	return m, err
}

// runRound sends a load. The round ends when every operation is acknowledged, final if the setup measures that, and
// indexed if the system has an index.
func runRound(ctx context.Context, sys system, work load, submit ask) (m measured, err error) {
	if work.Setup.measuresFinality() {
		m, err = runToFinality(ctx, work, submit, sys)
	} else {
		m, err = run(ctx, work, submit)
	}
	if err != nil {
		return m, err
	}

	// A rate at which the index falls behind cannot be sustained, so the time to catch up counts.
	if index, ok := sys.(indexer); ok {
		clientsDone := time.Now()
		err = index.awaitIndex(ctx)
		m.IndexLag = time.Since(clientsDone).Seconds()
		m.Seconds += m.IndexLag
		m.Rate = work.operations() / m.Seconds
	}
	return m, err
}

// cpuMeter measures the CPU time of several processes.
type cpuMeter struct {
	pids        []int
	startMicros []float64 // of each process, at the last reset
}

// cpuCost is the CPU time per operation, in microseconds.
type cpuCost struct {
	total   float64 // of all processes
	busiest float64 // of the process that used the most
}

// reset starts a measurement.
func (m *cpuMeter) reset() (err error) {
	m.startMicros = make([]float64, len(m.pids))
	for i, pid := range m.pids {
		if m.startMicros[i], err = proc.CPUMicros(pid); err != nil {
			return err
		}
	}
	return nil
}

// read returns the CPU time since the last reset, divided by a number of operations.
func (m *cpuMeter) read(operations float64) (cost cpuCost, err error) {
	for i, pid := range m.pids {
		micros, err := proc.CPUMicros(pid)
		if err != nil {
			return cost, err
		}

		used := (micros - m.startMicros[i]) / operations
		cost.total += used
		cost.busiest = max(cost.busiest, used)
	}
	return cost, nil
}
