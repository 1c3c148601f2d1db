// Command bizra-hook is the hook that agent CLIs run on each event. It forwards the event from standard input to the
// `bizra up` service and writes the response to standard output. If the service does not respond, it falls back to
// `bizra-guard hook` in the same directory.
//
// Exit codes: 0 success; 1 failure on an event other than a tool call; 2 the tool call is blocked.
package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/internal/userhome"
)

func main() { os.Exit(run(os.Args[1:], os.Stdin, os.Stdout, os.Stderr)) }

func run(args []string, in io.Reader, out, errOut io.Writer) int {
	cli, home, err := relay.ParseFlags("bizra-hook", args, errOut)
	if err != nil {
		return relay.ExitBlocked // a hook with wrong options must not let calls run
	}

	// If a hook does not respond in time, the CLI runs the call. So block it before that.
	late := time.AfterFunc(relay.ResponseTimeout, func() {
		os.Exit(blockCall(errOut, fmt.Errorf("no response within %v", relay.ResponseTimeout)))
	})
	defer late.Stop()

	// One more byte shows that the event is too long.
	event, err := io.ReadAll(io.LimitReader(in, relay.EventBytesMax+1))
	if err != nil {
		return blockCall(errOut, fmt.Errorf("failed to read the event: %w", err))
	}
	if home == "" {
		home, err = userhome.ForHook(cli)
	}
	if err == nil && len(event) <= relay.EventBytesMax {
		if a, err := relay.Forward(home, relay.ThisProcess(cli), event); err == nil {
			return write(a, out, errOut)
		}
	}

	return evaluateWithoutService(args, io.MultiReader(bytes.NewReader(event), in), out, errOut)
}

func write(a *relay.Response, out, errOut io.Writer) int {
	_, _ = errOut.Write(a.Err) // only the exit code matters
	if _, err := out.Write(a.Out); err != nil {
		return blockCall(errOut, fmt.Errorf("failed to write the response: %w", err))
	}
	return a.Code
}

// evaluateWithoutService runs `bizra-guard hook`, which contains all code that evaluates.
func evaluateWithoutService(args []string, event io.Reader, out, errOut io.Writer) int {
	self, err := os.Executable()
	if err == nil {
		self, err = filepath.EvalSymlinks(self)
	}
	if err != nil {
		return blockCall(errOut, fmt.Errorf("locate the bizra-hook executable: %w", err))
	}

	program := filepath.Join(filepath.Dir(self), "bizra-guard")
	guard := exec.Command(program, append([]string{"hook"}, args...)...) //nolint:gosec // the program beside this one
	guard.Stdin = event
	guard.Stdout = out
	guard.Stderr = errOut
	guard.WaitDelay = time.Second // an event that never ends must not block this process
	if err := guard.Run(); guard.ProcessState == nil {
		return blockCall(errOut, fmt.Errorf("%w: reinstall bizra and run `bizra up`", err))
	}
	return guard.ProcessState.ExitCode()
}

func blockCall(errOut io.Writer, fault error) int {
	_, _ = fmt.Fprintf(errOut, "bizra-hook: %v\n", fault) // the exit code blocks, even without the reason
	return relay.ExitBlocked
}
