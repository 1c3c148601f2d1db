// Package relay forwards agent CLI events from bizra-hook to the `bizra up` service and returns the responses.
//
// The hook is on the critical path of every tool call, and loading the evaluator takes longer than running it. The
// service therefore keeps it loaded, and bizra-hook links little more than this small package. The service accepts only
// callers that share its view of the file system. If it does not respond, bizra-hook falls back to `bizra-guard hook`.
package relay

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/bizra/bizra/internal/userhome"
)

// FileSocket is the service's socket in a home.
const FileSocket = "hook.sock"

// ResponseTimeout limits the time of a hook. If a hook is too slow, the CLI runs the call. So the hook must block the
// call before that.
const ResponseTimeout = 20 * time.Second

// ExitBlocked is the exit code with which a hook blocks a tool call.
const ExitBlocked = 2

// Caller describes the hook process that sends an event.
type Caller struct {
	CLI      string // agent CLI in the hook's command line; may be ""
	Parent   int    // process that started the hook
	Attended bool   // Claude Code says that a person uses it
}

// ThisProcess returns the caller for a hook that runs in this process.
func ThisProcess(cli string) Caller {
	return Caller{CLI: cli, Parent: os.Getppid(), Attended: os.Getenv("CLAUDE_CODE_SESSION_ATTENDED") == "1"}
}

// ParseFlags parses the command line of a hook.
func ParseFlags(program string, args []string, errOut io.Writer) (cli, home string, err error) {
	f := flag.NewFlagSet(program, flag.ContinueOnError)
	f.SetOutput(errOut)
	f.StringVar(&cli, "cli", "", "agent CLI that runs the hook, such as claude")
	f.Func("data-dir", "directory for keys, the outbox and the log (default: $"+userhome.Env+", or ~/.bizra)",
		func(path string) (err error) {
			home, err = userhome.ResolvePath(path)
			return err
		})
	f.Usage = func() {
		// The CLI needs only the exit code.
		_, _ = fmt.Fprintf(errOut, "usage: %s [--cli NAME] [--data-dir DIR] < EVENT\n"+
			"Agent CLIs run this hook for each tool call. Install it with \"bizra up\".\n", program)
	}
	err = f.Parse(args)
	if err == nil && f.NArg() > 0 {
		err = fmt.Errorf("%s: unexpected argument %q", program, f.Arg(0))
		f.Usage()
	}
	return cli, home, err
}

// Response is the output of a hook for its CLI.
type Response struct {
	Code     int
	Out, Err []byte
}

// acceptTimeout limits the time until the service accepts an event. If the service is stopped or overloaded, the hook
// must not wait for it.
const acceptTimeout = time.Second

// Forward asks the service of a home to evaluate an event. An error means that there is no response.
func Forward(dir string, c Caller, event []byte) (*Response, error) {
	conn, err := net.DialTimeout("unix", filepath.Join(dir, FileSocket), acceptTimeout)
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(acceptTimeout)) // fails only on a closed connection, as the next write does
	r := request{Caller: c, surroundings: filesystemIdentity(), event: event}
	if err := r.write(conn); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, make([]byte, len(taken))); err != nil {
		return nil, err
	}

	_ = conn.SetDeadline(time.Time{}) // the hook's process has its own time limit
	f, err := readFields(conn, 3, responseBytesMax)
	if err != nil {
		return nil, err
	}

	code, err := strconv.Atoi(string(f[0]))
	return &Response{Code: code, Out: f[1], Err: f[2]}, err
}

// filesystemIdentity returns a text that differs between processes that see different files: those of other users or in
// containers.
func filesystemIdentity() string {
	home, _ := os.UserHomeDir()                   // without a home directory, both sides have ""
	mounts, _ := os.Readlink("/proc/self/ns/mnt") // only on Linux; elsewhere all processes see the same files
	return protocol + "\n" + filepath.Clean(home) + "\n" + mounts
}

var errOther = errors.New("the hook and the service see different files or are different versions")
