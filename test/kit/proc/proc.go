// Package proc runs nodes as subprocesses for the demo, benchmarks and tests. It starts `bizra node`, reads the listen
// address from its output, and can pause, stop or kill it. Node logs are written to a file.
//
// On Linux, no process outlives the program that started it.
package proc

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/bizra/bizra/internal/periodic"
)

// Default addresses, with ports that the system chooses.
const (
	ListenAny = "/ip4/127.0.0.1/tcp/0"
	HTTPAny   = "127.0.0.1:0"
)

const readyLineBytesMax = 4 << 10

// Config configures a process.
type Config struct {
	Binary  string   // path of bizra
	Dir     string   // working directory; "": the current one
	DataDir string   // of the node
	Listen  string   // multiaddr; "": ListenAny
	HTTP    string   // host:port; "": HTTPAny
	Join    []string // multiaddrs with /p2p/ID
	Flags   []string // further flags of `bizra node`
	Log     string   // the file to which standard error is appended
}

// Args returns the command line without the program.
func (c Config) Args() []string {
	args := []string{
		"node", "--data-dir", c.DataDir, "--listen", cmp.Or(c.Listen, ListenAny), "--http", cmp.Or(c.HTTP, HTTPAny),
		"--open-http", // Flags can have --open-http=false
	}
	if c.HTTP != "" && !strings.HasPrefix(c.HTTP, "127.") {
		args = append(args, "--insecure-http") // the address may be one of a test host
	}
	for _, a := range c.Join {
		args = append(args, "--join", a)
	}
	return append(args, c.Flags...)
}

// Ready is the information that a node prints when it listens.
type Ready struct {
	Name    string // of the node
	Address string // multiaddr with /p2p/ID
	HTTP    string // URL
}

// ParseReady parses the line that a node prints when it listens.
func ParseReady(line string) (Ready, error) {
	f := strings.Fields(line)
	if len(f) != 4 || f[0] != "listening" {
		return Ready{}, fmt.Errorf("the node printed %q, expected: listening NAME MULTIADDR HTTP-URL", line)
	}
	return Ready{Name: f[1], Address: f[2], HTTP: f[3]}, nil
}

// Node is a process that runs a node.
type Node struct {
	cfg     Config
	command *exec.Cmd
	ready   chan struct{} // closed when first is set
	first   string        // the line of [ParseReady]; "" if there is none
	exited  chan struct{} // closed when wait is set
	wait    error         // result of the process
}

// Start starts the process and doesn't wait.
func Start(cfg Config) (*Node, error) {
	log, err := os.OpenFile(cfg.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open the node's log: %w", err)
	}
	defer log.Close() // the process has its own descriptor

	command := exec.Command(cfg.Binary, cfg.Args()...) //nolint:gosec // the program that the caller built
	n := &Node{cfg: cfg, command: command, ready: make(chan struct{}), exited: make(chan struct{})}
	n.command.Dir = cfg.Dir
	n.command.Stderr = log
	n.command.SysProcAttr = attributes()
	out, err := n.command.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start a node: %w", err)
	}
	if err := n.command.Start(); err != nil {
		return nil, fmt.Errorf("start a node: %w", err)
	}
	go n.watch(out)
	return n, nil
}

// watch reads standard output until the process ends.
func (n *Node) watch(out io.Reader) {
	lines := bufio.NewScanner(out)
	lines.Buffer(nil, readyLineBytesMax)
	for n.first == "" && lines.Scan() {
		if strings.HasPrefix(lines.Text(), "listening ") { // a new node first says what it waits for
			n.first = lines.Text()
		}
	}
	close(n.ready)
	_, _ = io.Copy(io.Discard, out) // ends with the process
	n.wait = n.command.Wait()
	close(n.exited)
}

// Ready waits until the node listens. It fails if the process ends first.
func (n *Node) Ready(ctx context.Context) (Ready, error) {
	select {
	case <-n.ready:
	case <-ctx.Done():
		return Ready{}, fmt.Errorf("wait for the node in %s to listen: %w", n.cfg.DataDir, context.Cause(ctx))
	}

	if n.first != "" {
		return ParseReady(n.first)
	}

	select {
	case <-n.exited:
		return Ready{}, fmt.Errorf("the node in %s exited before it started listening (%v); log output:\n%s",
			n.cfg.DataDir, n.command.ProcessState, n.LogTail(20))
	case <-ctx.Done():
		return Ready{}, fmt.Errorf("the node in %s closed its output: %w", n.cfg.DataDir, context.Cause(ctx))
	}
}

// PID returns the process ID.
func (n *Node) PID() int { return n.command.Process.Pid }

// Exited returns a channel that is closed when the process has ended.
func (n *Node) Exited() <-chan struct{} { return n.exited }

// ExitCode returns the exit code, or -1 if the process is running or was ended by a signal.
func (n *Node) ExitCode() int {
	select {
	case <-n.exited:
		return n.command.ProcessState.ExitCode()
	default:
		return -1
	}
}

// Pause stops the process with SIGSTOP, to simulate a machine that hangs.
func (n *Node) Pause() error { return n.signal(syscall.SIGSTOP) }

// Resume continues a paused process.
func (n *Node) Resume() error { return n.signal(syscall.SIGCONT) }

func (n *Node) signal(s syscall.Signal) error {
	if err := n.command.Process.Signal(s); err != nil {
		return fmt.Errorf("send %v to the node in %s: %w", s, n.cfg.DataDir, err)
	}
	return nil
}

// Kill sends SIGKILL and waits until the process has ended. It fails if the process had ended before.
func (n *Node) Kill() error {
	select {
	case <-n.exited:
		return fmt.Errorf("kill the node in %s: it had already exited: %v", n.cfg.DataDir, n.command.ProcessState)
	default:
	}

	if err := n.command.Process.Kill(); err != nil {
		return fmt.Errorf("kill the node in %s: %w", n.cfg.DataDir, err)
	}

	<-n.exited
	if status, ok := n.command.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signal() != syscall.SIGKILL {
		return fmt.Errorf("kill the node in %s: it exited on its own: %v", n.cfg.DataDir, n.command.ProcessState)
	}
	return nil
}

// Stop sends SIGTERM and waits until the process has ended. It fails unless the exit code is 0. If ctx ends first, it
// kills the process.
func (n *Node) Stop(ctx context.Context) error {
	if err := n.command.Process.Signal(syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop the node in %s: %w", n.cfg.DataDir, err)
	}

	select {
	case <-n.exited:
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("stop the node in %s: %w", n.cfg.DataDir, context.Cause(ctx)), n.Kill())
	}

	if n.wait != nil {
		return fmt.Errorf("the node in %s did not exit cleanly (%w); log output:\n%s",
			n.cfg.DataDir, n.wait, n.LogTail(20))
	}
	return nil
}

// End kills the process if it is running.
func (n *Node) End() {
	_ = n.command.Process.Kill() // fails if the process has ended
	<-n.exited
}

// Log returns everything in the log file, also from earlier processes.
func (n *Node) Log() string {
	text, err := os.ReadFile(n.cfg.Log)
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// LogTail returns the last lines of the log.
func (n *Node) LogTail(lines int) string {
	all := strings.Split(strings.TrimRight(n.Log(), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// Poll calls try until it returns nil. It pauses longer after a slow try, such as one that starts a process, so that
// waiting takes little CPU time. When ctx ends, Poll returns the last error of try.
func Poll(ctx context.Context, what string, try func(ctx context.Context) error) error {
	for {
		began := time.Now()
		err := try(ctx)
		if err == nil {
			return nil
		}
		pause := min(pollPauseMin+pollPauseShare*time.Since(began), pollPauseMax)
		if stopped := periodic.Sleep(ctx, pause); stopped != nil {
			return fmt.Errorf("%s: %w: %w", what, stopped, err)
		}
	}
}

const (
	pollPauseMin   = 20 * time.Millisecond
	pollPauseMax   = 300 * time.Millisecond
	pollPauseShare = 8 // times the duration of a try
)

// tickMicros is the unit in which Linux reports CPU time.
const tickMicros = 10_000

// CPUMicros returns the CPU time that processes have used so far, in microseconds.
func CPUMicros(pids ...int) (micros float64, err error) {
	for _, pid := range pids {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // without the file, there are too few fields
		text := string(stat)

		// The second field is the program's name in parentheses and may contain anything. User and system time are the
		// 14th and 15th fields.
		fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
		var user, system float64
		if len(fields) < 13 {
			return 0, fmt.Errorf("read the CPU time of process %d (requires Linux): %q", pid, text)
		}
		if _, err := fmt.Sscan(fields[11]+" "+fields[12], &user, &system); err != nil {
			return 0, fmt.Errorf("read the CPU time of process %d: %w", pid, err)
		}
		micros += (user + system) * tickMicros
	}
	return micros, nil
}
