// Command demo is `make demo`. It follows one refund through a federation of twelve processes, joins a node, kills a
// leader and runs the simulator. It checks everything that it prints, and fails if a check does.
//
// usage: demo [-programs DIR] [-save DIR] [COMMAND...]
//
// COMMAND builds bizra-sim. It runs during the other steps, because only the last one needs the simulator.
//
// The nodes use a temporary home directory and free ports, so the demo does not affect `bizra up` or `bizra dev`.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// stepTimeout is generous, because a step may share a small machine with the compiler.
const stepTimeout = 10 * time.Minute

const farewell = `
Here, one machine ran all four regions. In production, independent parties must run them.

Try next
   make install               # add the binaries to your PATH
   bizra dev                  # start four regions, and follow the README
   bizra-sim --nodes 10000    # run the full simulation, which takes minutes
`

func main() {
	programs := flag.String("programs", "bin", "`directory` with bizra and bizra-sim")
	save := flag.String("save", "", "copy the refund's bundle and the federation document to this `directory`")
	flag.Parse()

	log.SetFlags(0)
	if err := run(*programs, *save, flag.Args()); err != nil {
		log.Fatalf("demo: %v", err)
	}
}

// demo is the state that the steps share. Its files are in dir, which is also the programs' working directory.
type demo struct {
	out      io.Writer
	programs string
	dir      string

	cluster
	refund

	awaitBuild func() error
}

func run(programs, save string, build []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(),
		os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()

	d := &demo{out: os.Stdout}
	if d.programs, err = filepath.Abs(programs); err != nil {
		return err
	}
	if d.dir, err = os.MkdirTemp("", "bizra-demo-"); err != nil {
		return err
	}
	defer os.RemoveAll(d.dir)
	defer d.killNodes()

	// The compiler must start first, because it needs the user's real home directory.
	if d.awaitBuild, err = startBuild(ctx, build); err != nil {
		return err
	}
	defer func() {
		stop()
		_ = d.awaitBuild() // the last step has reported its error, unless an earlier step failed
	}()

	if err := isolateEnvironment(d.dir); err != nil {
		return err
	}
	if err := d.runSteps(ctx); err != nil || save == "" {
		return err
	}
	return errors.Join(d.copyFile(fileBundle, save), d.copyFile(fileDocument, save))
}

func (d *demo) runSteps(ctx context.Context) error {
	steps := []struct {
		title string
		run   func(context.Context) error
	}{
		{"Start four regions with three voters each", d.startRegions},
		{"An agent asks to refund $900", d.requestRefund},
		{"Ada approves the refund", d.approveRefund},
		{"A bank that requires proof pays it", d.payRefund},
		{"Join region a with only a multiaddr", d.joinReadReplica},
		{"Kill the leader of region a", d.killLeader},
		{"Stop all nodes, and verify the refund offline", d.verifyOffline},
		{"Simulate 100 nodes with a leader crash and a Byzantine region", d.simulate},
	}

	for i, step := range steps {
		fmt.Fprintf(d.out, "\n%d. %s\n", i+1, step.title)

		stepCtx, cancel := context.WithTimeout(ctx, stepTimeout)
		err := step.run(stepCtx)
		cancel()

		if ctx.Err() != nil {
			return errors.New("interrupted")
		}
		if err != nil {
			return fmt.Errorf("step %d failed: %w", i+1, err)
		}
	}

	_, err := io.WriteString(d.out, farewell)
	return err
}

// startBuild starts a command, if there is one. The result waits for it, and may be called repeatedly.
func startBuild(ctx context.Context, command []string) (wait func() error, err error) {
	if len(command) == 0 {
		return func() error { return nil }, nil
	}

	var output bytes.Buffer
	build := exec.CommandContext(ctx, command[0], command[1:]...) //nolint:gosec // the Makefile chooses the command
	build.Stdout = &output
	build.Stderr = &output

	// The go command leaves its compilers running when it is killed, so they get a process group of their own.
	build.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	build.Cancel = func() error { return syscall.Kill(-build.Process.Pid, syscall.SIGINT) }
	if err := build.Start(); err != nil {
		return nil, fmt.Errorf("build the simulator: %w", err)
	}

	return sync.OnceValue(func() error {
		if err := build.Wait(); err != nil {
			return fmt.Errorf("build the simulator: %w\n%s", err, &output)
		}
		return nil
	}), nil
}

// isolateEnvironment hides the user's logins and settings from the programs that start from now on.
func isolateEnvironment(home string) error {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "BIZRA_") {
			_ = os.Unsetenv(name) // the name is valid
		}
	}
	return os.Setenv("HOME", home)
}

func (d *demo) simulate(ctx context.Context) error {
	notice := time.AfterFunc(time.Second, func() { d.sayf("Waiting for bizra-sim to compile.") })
	err := d.awaitBuild()
	notice.Stop()
	if err != nil {
		return err
	}

	const command = "bizra-sim --nodes 100 --rate 100"
	d.sayf("$ %s", command)
	report, err := d.execute(ctx, command+" --html=")
	if err != nil {
		return err
	}

	// The simulator has exited with an error if an invariant did not hold.
	summary, _, _ := strings.Cut(report, "\n\n")
	d.sayf("%s", summary)
	return nil
}

// sayf prints indented lines.
func (d *demo) sayf(format string, args ...any) {
	for line := range strings.Lines(fmt.Sprintf(format, args...)) {
		fmt.Fprintln(d.out, "   "+strings.TrimSuffix(line, "\n"))
	}
}

// execute runs a command line, whose words must not contain spaces. It returns the standard output even after an error.
func (d *demo) execute(ctx context.Context, line string) (string, error) {
	words := strings.Fields(line)
	command := exec.CommandContext(ctx, filepath.Join(d.programs, words[0]), words[1:]...) //nolint:gosec // our programs
	command.Dir = d.dir

	var stderr bytes.Buffer
	command.Stderr = &stderr
	stdout, err := command.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", line, err, stdout, &stderr)
	}
	return string(stdout), err
}

func (d *demo) path(name string) string { return filepath.Join(d.dir, name) }

func (d *demo) copyFile(name, toDir string) error {
	content, err := os.ReadFile(d.path(name))
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(toDir, filepath.Base(name)), content, 0o600)
}
