package probe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/hook/agentcli"
)

const outputBytesMax = 1 << 20

// Session is a run of a real agent CLI with a model from package fakemodel.
type Session struct {
	CLI     string // one of the names in package agentcli
	Program string // path of the CLI
	Model   string // URL of the fake model
	Dir     string // working directory
	Prompt  string
	Resume  bool     // continue the last session of this directory
	Once    bool     // do not save the session, if the CLI supports that
	Env     []string // additional variables, such as another HOME
	Args    []string // additional arguments
}

// Run runs the session and returns the CLI's output. When ctx ends, it kills the CLI and all its child processes.
func (s *Session) Run(ctx context.Context) ([]byte, error) {
	cli := agentcli.Lookup(s.CLI)
	if cli == nil {
		return nil, fmt.Errorf("unknown agent CLI %q", s.CLI)
	}
	args, env := cli.Launch(agentcli.Trial{Model: s.Model, Prompt: s.Prompt, Resume: s.Resume, Once: s.Once})

	cmd := exec.CommandContext(ctx, s.Program, append(args, s.Args...)...) //nolint:gosec // the CLI on the user's PATH
	cmd.Dir = s.Dir
	cmd.Env = slices.Concat(os.Environ(), []string{"PWD=" + s.Dir}, env, s.Env)
	var out limited
	cmd.Stdout = &out
	cmd.Stderr = &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a tool may have left a process that keeps the output open
	err := cmd.Run()
	if ctx.Err() != nil {
		err = errors.Join(ctx.Err(), err)
	}
	if err != nil {
		err = fmt.Errorf("failed to run %s: %w", s.Program, err)
	}
	return out.Bytes(), err
}

// limited keeps the first outputBytesMax bytes.
type limited struct{ bytes.Buffer }

func (l *limited) Write(p []byte) (int, error) {
	if room := outputBytesMax - l.Len(); room > 0 {
		l.Buffer.Write(p[:min(len(p), room)])
	}
	return len(p), nil
}
