package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/netlab"
)

// A block `console hosts` is a tour of several machines. Each host has a network namespace and an empty home, and each
// command a terminal.
//
//   - A command begins with the name of its host: "admin$ bizra status".
//   - The lines after it must appear in this order. Other lines, such as those of a log, may come between them.
//   - A word such as "bz1x7…", "81ab…", "/ip4/…", the peer ID "12D3…" or the fingerprint "7KQ2…" stands for what is
//     printed in its place. A later command can paste it.
//   - The test types the answer of a line that ends with "] y", "] keep" or "] revoke", and each passphrase.
//   - "admin$ # …" returns to the host's last command. Until then that keeps running, as `bizra node` always does.
//     Every other command must succeed before the next one begins.
var (
	hostsBlock  = regexp.MustCompile("(?s)```console hosts\n(.*?)```")
	hostsPrompt = regexp.MustCompile(`^([a-z0-9-]+)\$ +(.*)`)
	pastedWord  = regexp.MustCompile(`(?:\b(?:bz1\w*|[0-9a-f]{4}|12D3|7KQ2)|/ip4/)…`)

	answeredQuestion = regexp.MustCompile(`^(.*)\] (y|keep|revoke)$`)
)

// TestGuides_ServerToAudit follows the guides from an empty server to a proof that four organizations have checked.
func TestGuides_ServerToAudit(t *testing.T) {
	region := parseHostSteps(readTour(t, "docs/cluster/operations.md"))
	replica := parseHostSteps(readSection(t, "join.md", "Join by multiaddr"))
	federation := parseHostSteps(readSection(t, "federation.md", "Set up a federation"))

	commands := 0
	for _, step := range region {
		if !step.resumes() {
			commands++
		}
		if strings.Contains(strings.Join(step.want, "\n"), "3 voters") {
			break
		}
	}
	if commands != 5 {
		t.Errorf("the guide needs %d commands for three voters, want 5", commands)
	}

	// The last step verifies a bundle, which must not need the network.
	last := len(federation) - 1
	verify := federation[last]
	if !strings.HasPrefix(verify.command, "bizra verify") {
		t.Fatalf("the guide ends with %q, want bizra verify", verify.command)
	}

	tour := newHostsTour(t)
	tour.follow(slices.Concat(region, replica, federation[:last]))
	tour.network.Host(verify.host).Run("ip link set eth0 down")
	tour.follow([]hostStep{verify})
}

// readSection returns the text under a heading of the second level in a guide.
func readSection(t *testing.T, guide, heading string) string {
	t.Helper()
	_, rest, found := strings.Cut(readTour(t, "docs/cluster/"+guide), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", guide, heading)
	}

	section, _, _ := strings.Cut(rest, "\n## ")
	return section
}

// hostStep is a command on a host, with the lines that it must print.
type hostStep struct {
	host, command string
	want          []string
}

func (s hostStep) resumes() bool { return strings.HasPrefix(s.command, "#") }

// serviceStart matches the commands that start the packaged service, with the setting that they may add first.
var serviceStart = regexp.MustCompile(`(?m)^(?:\S+ echo '(\w+): (.*)' >> /etc/bizra/node.yaml\n)?` +
	`(\S+) systemctl enable --now bizra\n\S+ journalctl -fu bizra$`)

// withoutPackages translates commands as "Run without the packages" in operations.md says, because these hosts have no
// systemd. `make check-release FLAGS=deb` runs the restore as written.
func withoutPackages(block string) string {
	block = serviceStart.ReplaceAllString(block, "$3 bizra node --$1 $2")
	return strings.NewReplacer(" -- \n", "\n", "sudo -u bizra ", "", "/var/backups/bizra", "backup/eu").Replace(block)
}

func parseHostSteps(markdown string) (steps []hostStep) {
	for _, block := range hostsBlock.FindAllStringSubmatch(markdown, -1) {
		for line := range strings.Lines(withoutPackages(block[1])) {
			line = strings.TrimSpace(line)
			if prompt := hostsPrompt.FindStringSubmatch(line); prompt != nil {
				steps = append(steps, hostStep{host: prompt[1], command: prompt[2]})
			} else if line != "" && line != anyText {
				step := &steps[len(steps)-1]
				step.want = append(step.want, line)
			}
		}
	}
	return steps
}

type hostsTour struct {
	t       *testing.T
	network *netlab.Network
	homes   string                 // folder with the home of each host
	last    map[string]*hostWindow // by host
	nodes   map[string]*hostWindow // the last `bizra node` of each host
	pasted  map[string]string      // what each word of pastedWord stands for

	programs string   // directory with bizra
	settings []string // further variables of all commands
}

func newHostsTour(t *testing.T) *hostsTour {
	t.Helper()
	return &hostsTour{
		t:       t,
		homes:   t.TempDir(),
		network: netlab.New(t),
		last:    map[string]*hostWindow{},
		nodes:   map[string]*hostWindow{},
		pasted:  map[string]string{},

		programs: builtPrograms(t).dir,
	}
}

func (h *hostsTour) follow(steps []hostStep) {
	for i, step := range steps {
		if word, approves := strings.CutPrefix(step.command, "bizra federation approve "); approves {
			h.awaitProposal(step.host, h.pasted[word])
		}
		if !step.resumes() {
			h.last[step.host] = h.start(step)
		}

		window := h.last[step.host]
		for _, line := range step.want {
			h.expect(window, line)
		}

		later := steps[i+1:]
		next := slices.IndexFunc(later, func(s hostStep) bool { return s.host == step.host })
		isResumed := next >= 0 && later[next].resumes()
		if isResumed || strings.Contains(window.title, "$ bizra node") {
			continue
		}

		h.await(window, "its end", window.hasEnded)
		if code := window.command.ProcessState.ExitCode(); code != 0 {
			h.t.Fatalf("%s: exit code %d, want 0", window.title, code)
		}
	}
}

// awaitProposal waits until a host's region knows a federation document. A proposal needs a moment to reach the other
// regions, and the test is faster than a person.
func (h *hostsTour) awaitProposal(host, digest string) {
	Await(h.t, "wait until "+host+" sees the proposal "+digest, func(context.Context) error {
		out, err := h.command(host, "bizra federation show --proposals --json").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return errUnless(strings.Contains(string(out), `"`+digest))
	})
}

// command returns a shell command of a host's user, who has no settings.
func (h *hostsTour) command(host, line string) *exec.Cmd {
	home := filepath.Join(h.homes, host)
	if err := os.MkdirAll(filepath.Join(home, ".claude"), 0o700); err != nil {
		h.t.Fatal(err)
	}

	command := h.network.Host(host).Command("bash", "-c", line)
	command.Dir = home
	path := h.programs + ":" + h.homes + ":/usr/bin:/bin"
	command.Env = append([]string{"HOME=" + home, "TERM=dumb", "PATH=" + path}, h.settings...)
	return command
}

// installPythonSDK copies the SDK into dir, and gives all hosts the developer's Python. The system's may be too old.
func (h *hostsTour) installPythonSDK(dir string) error {
	// A version manager's python3 is a script whose choice depends on the directory.
	python, err := exec.CommandContext(h.t.Context(), "python3", "-c", "import sys; print(sys.executable)").Output()
	if err != nil {
		return fmt.Errorf("find Python: %w", err)
	}

	return errors.Join(
		os.Symlink(strings.TrimSpace(string(python)), filepath.Join(h.homes, "python3")),
		os.CopyFS(dir, os.DirFS("../../sdk/python/src")),
	)
}

func (h *hostsTour) start(step hostStep) *hostWindow {
	line := pastedWord.ReplaceAllStringFunc(step.command, func(word string) string { return h.pasted[word] })
	master, tty, err := openTerminal(0)
	if err != nil {
		h.t.Fatal(err)
	}
	defer tty.Close()

	command := h.command(step.host, line)
	command.Stdin = tty
	command.Stdout = tty
	command.Stderr = tty
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	if err := command.Start(); err != nil {
		h.t.Fatal(err)
	}

	window := &hostWindow{
		title:    step.host + "$ " + step.command,
		command:  command,
		keyboard: master,
		began:    time.Now(),
		ended:    make(chan struct{}),
	}
	if strings.HasPrefix(line, "bizra node") {
		h.nodes[step.host] = window
	}

	go func() {
		_, _ = io.Copy(window, master) // fails when the command closes the terminal
		_ = command.Wait()             // follow checks the exit code
		close(window.ended)
	}()

	h.t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = master.Close()
		<-window.ended
		if strings.HasPrefix(line, "bizra up") {
			_ = h.command(step.host, "bizra down --purge --yes").Run() // stops the service, if it has started
		}
		h.t.Logf("%s %s\n%s", window.began.Format(time.TimeOnly), window.title, window.screen)
	})
	return window
}

// expect waits for a line of the guide, remembers the words to paste, and types the answer if it has one.
func (h *hostsTour) expect(window *hostWindow, line string) {
	shown, answer := line, ""
	if question := answeredQuestion.FindStringSubmatch(line); question != nil {
		shown, answer = question[1], question[2]
	}

	pattern := pastedWord.ReplaceAllString(regexp.QuoteMeta(shown), `([\w/.-]*\w)`)
	pattern = strings.Join(strings.Fields(pattern), " +")
	pattern = strings.ReplaceAll(pattern, anyText, ".*")

	// A word to paste is complete only when its line is.
	words := pastedWord.FindAllString(shown, -1)
	if len(words) > 0 && answer == "" {
		pattern += `.*\n`
	}

	compiled := regexp.MustCompile(pattern)
	var found []string
	h.await(window, fmt.Sprintf("the line %q", line), func() bool {
		found = window.find(compiled)
		return found != nil
	})

	for i, word := range words {
		h.pasted[word] = found[i+1]
	}
	if answer != "" {
		fmt.Fprintln(window.keyboard, answer)
	}
}

func (h *hostsTour) await(window *hostWindow, what string, holds func() bool) {
	timeout := time.After(stepTimeout)
	for {
		// The output is complete only if the command had ended before the check.
		ended := window.hasEnded()
		if holds() {
			return
		}
		if ended {
			h.t.Fatalf("%s: it ended without %s", window.title, what)
		}

		select {
		case <-time.After(matchInterval):
		case <-timeout:
			h.t.Fatalf("%s: waited %v for %s", window.title, stepTimeout, what)
		}
	}
}

// hostWindow is the terminal of one command.
type hostWindow struct {
	title    string
	command  *exec.Cmd
	keyboard io.Writer
	began    time.Time
	ended    chan struct{}

	mu     sync.Mutex
	screen string
	read   int // bytes of screen that earlier lines of the guide have matched
}

const hostsPassphrase = "correct horse battery staple"

var passphrasePrompt = regexp.MustCompile(`(?i)(passphrase|repeat it|\nagain)[^\n]*: $`)

// Write receives the command's output.
func (w *hostWindow) Write(output []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.screen += strings.ReplaceAll(string(output), "\r", "")
	if passphrasePrompt.MatchString(w.screen) {
		fmt.Fprintln(w.keyboard, hostsPassphrase)
	}
	return len(output), nil
}

// find returns the next match with its groups, or nil.
func (w *hostWindow) find(pattern *regexp.Regexp) []string {
	w.mu.Lock()
	defer w.mu.Unlock()

	unread := w.screen[w.read:]
	if at := pattern.FindStringIndex(unread); at != nil {
		w.read += at[1]
	}
	return pattern.FindStringSubmatch(unread)
}

func (w *hostWindow) hasEnded() bool {
	select {
	case <-w.ended:
		return true
	default:
		return false
	}
}
