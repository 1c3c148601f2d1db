package agentcli

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	parentDirsMax   = 5       // most directories between a program and its package.json
	packageBytesMax = 1 << 20 // of a package.json

	versionsKeptFor = 10 * time.Second // short, because the system reuses process ids
	versionsMax     = 4096
)

var versionForm = regexp.MustCompile(`^\d+\.\d+[\w.+-]{0,40}$`)

// Versions finds the versions of CLIs. It remembers them by process for a short time, because a search reads dozens of
// files. The zero value is ready, and safe for concurrent use.
type Versions struct {
	mu    sync.Mutex
	since time.Time
	known map[process]string
}

type process struct {
	cli string
	pid int
}

// Of returns the version of the CLI that sent an event, or "" if it cannot be found. The CLI does not tell its hooks,
// so Of looks for the program that started the hook. This needs /proc.
func (v *Versions) Of(e *Event) string {
	if e.CLI == "" {
		return ""
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if time.Since(v.since) > versionsKeptFor || len(v.known) > versionsMax-ancestorsMax {
		v.since = time.Now()
		v.known = map[process]string{}
	}
	return v.find(process{e.CLI, e.Caller.Parent}, ancestorsMax)
}

// find searches a process and its ancestors, at most left processes in all.
func (v *Versions) find(p process, left int) string {
	version, known := v.known[p]
	if known || p.pid <= 1 || left == 0 {
		return version
	}

	program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.pid)) // fails if the process has ended
	args := readCommandLine(p.pid)
	for _, path := range append([]string{program}, args[:min(len(args), 3)]...) { // some CLIs run in node
		version = versionOf(p.cli, path)
		if version != "" {
			break
		}
	}

	if version == "" {
		version = v.find(process{p.cli, parentOf(p.pid)}, left-1)
	}

	v.known[p] = version
	return version
}

// versionOf returns the version of a CLI from the path of its program, or from the package that contains it.
func versionOf(cli, path string) string {
	if !filepath.IsAbs(path) {
		return ""
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}

	// The program may be named after its version, as in .../claude/versions/2.1.353.
	if v := filepath.Base(path); versionForm.MatchString(v) && strings.Contains(path, cli) {
		return v
	}

	for range parentDirsMax {
		path = filepath.Dir(path)
		f, err := os.Open(filepath.Join(path, "package.json")) //nolint:gosec // beside the program that started the hook
		if err != nil {
			continue
		}
		text, _ := io.ReadAll(io.LimitReader(f, packageBytesMax)) // a truncated text is not valid JSON
		_ = f.Close()
		if v := versionIn(text, cli); v != "" {
			return v
		}
	}

	return ""
}

// versionIn returns the version in a package.json if the package belongs to the CLI.
func versionIn(data []byte, cli string) string {
	var p struct{ Name, Version string }
	if json.Unmarshal(data, &p) != nil || !strings.Contains(p.Name, cli) || !versionForm.MatchString(p.Version) {
		return ""
	}
	return p.Version
}
