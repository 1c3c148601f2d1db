package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	stepTimeout   = 5 * time.Minute
	stopTimeout   = 30 * time.Second
	outputMax     = 4 << 20 // bytes of one command
	matchInterval = 20 * time.Millisecond
	statusUnknown = -1
)

// tourConfig configures [runTourBlocks].
type tourConfig struct {
	Dir string   // working directory of the shell
	Env []string // added to the environment
	Log io.Writer
	// Output opens the two ends of the commands' output. nil means [os.Pipe].
	Output func() (r, w *os.File, err error)
}

// runTourBlocks runs blocks in order until a command fails or prints something unexpected. It always ends background
// commands.
func runTourBlocks(ctx context.Context, blocks []tourBlock, cfg tourConfig) (err error) {
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}

	sh, err := newShell(cfg)
	if err != nil {
		return err
	}

	var running []*background
	defer func() {
		for i := len(running) - 1; i >= 0; i-- {
			err = errors.Join(err, running[i].stop())
		}
		err = errors.Join(err, sh.close())
	}()

	for _, b := range blocks {
		if b.Background {
			bg, berr := startBackground(ctx, sh, b.Steps[0], cfg)
			if bg != nil {
				running = append(running, bg)
			}
			if berr != nil {
				return fmt.Errorf("line %d: %w", b.Steps[0].Line, berr)
			}
			continue
		}
		for i, s := range b.Steps {
			forgiven := i+1 < len(b.Steps) && b.Steps[i+1].Command == "echo $?"
			if err := sh.step(ctx, s, forgiven); err != nil {
				return fmt.Errorf("line %d: $ %s: %w", s.Line, s.Command, err)
			}
		}
	}

	return nil
}

// shell is a bash process that runs all commands.
type shell struct {
	cfg     tourConfig
	command *exec.Cmd
	in      io.WriteCloser
	out     *bufio.Reader
	mark    string
	status  int // of the last command
}

func newShell(cfg tourConfig) (*shell, error) {
	s := &shell{cfg: cfg, mark: "tour-" + rand.Text(), command: exec.Command("bash", "--noprofile", "--norc")}
	s.command.Dir, s.command.Env = cfg.Dir, append(os.Environ(), cfg.Env...)
	s.command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	in, err := s.command.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start a shell: %w", err)
	}
	if cfg.Output == nil {
		cfg.Output = os.Pipe
	}

	r, w, err := cfg.Output()
	if err != nil {
		return nil, fmt.Errorf("start a shell: %w", err)
	}
	defer w.Close() // the shell has its own descriptor

	s.command.Stdout, s.command.Stderr, s.in, s.out = w, w, in, bufio.NewReader(r)
	if err := s.command.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("start a shell: %w", err), r.Close())
	}
	return s, nil
}

// step runs a command and checks its output.
func (s *shell) step(ctx context.Context, step tourStep, forgiven bool) error {
	fmt.Fprintf(s.cfg.Log, "$ %s\n", step.Command)
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()

	stop := context.AfterFunc(ctx, func() { _ = syscall.Kill(-s.command.Process.Pid, syscall.SIGKILL) })
	defer stop()

	output, status, err := s.run(step.Command)
	fmt.Fprint(s.cfg.Log, output)
	if err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	if status != 0 && !forgiven {
		return fmt.Errorf("exit code %d:\n%s", status, output)
	}
	return matchOutput(step.Want, output)
}

// run runs a command. In it, $? is the exit code of the previous one.
func (s *shell) run(command string) (output string, status int, err error) {
	script := fmt.Sprintf("(exit %d)\n{ %s\n} </dev/null\nprintf '\\n%s %%d\\n' $?\n", s.status, command, s.mark)
	if _, err := io.WriteString(s.in, script); err != nil {
		return "", statusUnknown, fmt.Errorf("hand a command to the shell: %w", err)
	}

	var b strings.Builder
	for {
		line, err := s.out.ReadString('\n')
		line = strings.ReplaceAll(line, "\r\n", "\n") // as a terminal ends lines
		if err != nil {
			return b.String() + line, statusUnknown, fmt.Errorf("the shell has ended: %w", err)
		}
		if code, ok := strings.CutPrefix(line, s.mark+" "); ok {
			s.status, err = strconv.Atoi(strings.TrimSpace(code))
			// printf writes a newline before the mark.
			return strings.TrimSuffix(b.String(), "\n"), s.status, err
		}

		b.WriteString(line)
		if b.Len() > outputMax {
			return b.String(), statusUnknown, fmt.Errorf("the command prints more than %d bytes", outputMax)
		}
	}
}

func (s *shell) close() error {
	err := s.in.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.command.Wait() // its exit code is that of the last command
	}()
	select {
	case <-done:
	case <-time.After(stopTimeout):
		_ = syscall.Kill(-s.command.Process.Pid, syscall.SIGKILL)
		<-done
		err = errors.Join(err, fmt.Errorf("the shell did not end within %v", stopTimeout))
	}

	return err
}

// background is a command that keeps running.
type background struct {
	step    tourStep
	command *exec.Cmd
	exited  chan error

	mu  sync.Mutex
	out strings.Builder // guarded by mu
}

// startBackground starts a command with the shell's directory and variables, and waits until its output starts as
// expected.
func startBackground(ctx context.Context, sh *shell, step tourStep, cfg tourConfig) (*background, error) {
	fmt.Fprintf(cfg.Log, "$ %s &\n", step.Command)
	env, _, err := sh.run("pwd; export -p")
	if err != nil {
		return nil, err
	}

	dir, exports, _ := strings.Cut(env, "\n")
	b := &background{step: step, exited: make(chan error, 1)}

	// With exec, signals reach the program itself.
	b.command = exec.Command("bash", "--noprofile", "--norc", "-c", exports+"\nexec "+step.Command)
	b.command.Dir = dir
	b.command.Stdout = b
	b.command.Stderr = b
	b.command.SysProcAttr, b.command.WaitDelay = &syscall.SysProcAttr{Setpgid: true}, stopTimeout
	if err := b.command.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", step.Command, err)
	}

	go func() { b.exited <- b.command.Wait() }()
	err = b.await(ctx)
	return b, err
}

// Write implements io.Writer for the command's output.
func (b *background) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.out.Len() < outputMax {
		b.out.Write(p)
	}
	return len(p), nil
}

func (b *background) output() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.out.String()
}

func (b *background) await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()

	tick := time.NewTicker(matchInterval)
	defer tick.Stop()

	for {
		err := matchOutput(append(append([]string(nil), b.step.Want...), anyText), b.output())
		if err == nil {
			return nil
		}

		select {
		case <-tick.C:
		case wait := <-b.exited:
			b.exited <- wait
			return fmt.Errorf("$ %s: it has ended: %w\n%s", b.step.Command, errors.Join(wait, err), b.output())
		case <-ctx.Done():
			return fmt.Errorf("$ %s: %w: %w", b.step.Command, context.Cause(ctx), err)
		}
	}
}

func (b *background) stop() error {
	_ = syscall.Kill(-b.command.Process.Pid, syscall.SIGINT) // an error means that it has ended
	select {
	case err := <-b.exited:
		if err != nil {
			return fmt.Errorf("line %d: $ %s: after Ctrl-C: %w\n%s", b.step.Line, b.step.Command, err, b.output())
		}
		return nil
	case <-time.After(stopTimeout):
		_ = syscall.Kill(-b.command.Process.Pid, syscall.SIGKILL)
		return fmt.Errorf("line %d: $ %s: it did not end within %v of Ctrl-C: %w",
			b.step.Line, b.step.Command, stopTimeout, <-b.exited)
	}
}
