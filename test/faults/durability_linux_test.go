package faults

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/program"
)

// tracedVariable has the directory of the workload, in the process that runs under strace.
const tracedVariable = "FAULTS_TRACED"

// disposable matches the files that no guarantee relies on. Every other file must be synced.
var disposable = regexp.MustCompile(strings.Join([]string{
	`(?i:[/.]lock)$|/locks/`,  // file locks
	`-shm$`,                   // SQLite's shared memory
	`/calls\.db[^/]*$`,        // a node rebuilds its call index
	`/policy-built-in\.json$`, // a cache
	`/raft/marks$`,            // may lag by a second; an older mark is still correct
	`/counters/`,              // the region ignores a repeated serial
	`/cov(meta|counters)\.\w`, // written by `go test -cover`
}, "|"))

// orders lists steps that a node takes by itself, and what must be durable before each. A step matches "CALL TARGET".
// The files are a glob, in which $1 is the step's first group.
var orders = []struct{ what, step, files string }{
	{"ending the bootstrap", `^unlinkat (.*)/bootstrap$`, "$1/raft"},
	// The added voter is left out, because it may receive an attachment at the same time.
	{"recording an erasure as done", `^rename\w* (.*/(?:a-1|backups/a)/attachments)/erased$`, "$1/0*"},
	{"deleting overwritten attachments", `^unlinkat (.*/state/attachments-[\d-]+\.removed)$`, "$1"},
	{"deleting staged attachments", `^unlinkat (.*/attachments/staged/\d+\.removed)$`, "$1"},
	{"overwriting staged attachments", `^pwrite64 (.*)/attachments/staged/\d+[-.].+$`, "$1/snapshots/pointer"},
	{"sealing attachments", `^rename\w* (.*/a-1/attachments)/\d+-[\d-]+$`, "$1/manifest"},
	{"opening a read replica's store", `^openat (.*/follow)/LOCK$`, "$1"},
	{"deleting a segment that was packed", `^unlinkat (.*/series-[^/]*)$`, "$1.packed"},
	{"switching Pebble's manifest", `^openat (.*/(?:state|follow))/marker\.manifest\.\d+\.(.*)$`, "$1/$2"},
	{"committing to a received snapshot", `^rename\w* (.*/snapshots)/swap$`, "$1/incoming-*"},
	{"moving the old state away", `^rename\w* (.*/snapshots)/replaced$`, "$1/swap"},
	{"replacing a store that was set aside", `^rename\w* (.*)/follow$`, "$1/set-aside"},
}

// TestDurability runs a [workload] on real files under strace, and checks four rules against its system calls:
//
//   - Nothing is renamed before its content is durable.
//   - What an operation guarantees is durable when it returns. The workload marks these moments in the trace.
//   - The Raft log drops only entries that a durable snapshot covers.
//   - The steps in [orders] wait for the files that they rely on.
func TestDurability(t *testing.T) {
	check.E2E(t)

	if dir := os.Getenv(tracedVariable); dir != "" {
		workload{&week{t: t, dir: dir}}.run()
		return
	}

	program.Watch(t)

	dir, err := filepath.EvalSymlinks(t.TempDir()) // strace prints real paths
	check.NoError(t, err)
	past := &week{t: t, dir: dir}
	past.runSixDays()

	rules := &syncRules{t: t, dir: dir, disk: scanDisk(t, dir), reported: map[string]bool{}, applied: map[string]int{}}
	rules.snapshots = scanSnapshots(t, rules.disk)
	rules.applied["renaming"] = 0
	rules.applied["truncating the Raft log"] = 0
	for _, order := range orders {
		rules.steps = append(rules.steps, regexp.MustCompile(order.step))
		rules.applied[order.what] = 0
	}

	trace, marks := traceWorkload(t, dir)
	for _, call := range systemCalls(trace) {
		rules.check(call)
		rules.disk.apply(call)
		rules.snapshots.update(t, rules.disk, call)
	}

	t.Logf("checks: %v", rules.applied)
	if got := rules.applied["returning"]; got != marks || marks == 0 {
		t.Errorf("the trace has %d marks, and the workload printed %d; want the same number, above 0", got, marks)
	}
	for what, count := range rules.applied {
		if count == 0 {
			t.Errorf("the trace has no case of %s: update the workload or the rule", what)
		}
	}
}

// traceWorkload runs this test again under strace. It returns the trace, and the number of marks in the output.
func traceWorkload(t *testing.T, dir string) (trace string, marks int) {
	self, err := os.Executable()
	check.NoError(t, err)

	file := filepath.Join(t.TempDir(), "trace")
	cmd := exec.CommandContext(t.Context(), "strace", "-f", "-qq", "-y", "--seccomp-bpf", "-s", "8192", "-o", file,
		"-e", "trace="+diskCalls, "-e", "signal=none", "--", self, "-test.run=^TestDurability$", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), tracedVariable+"="+dir)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("run the workload under strace, which must be installed: %v\n%s", err, out)
	}

	text, err := os.ReadFile(file)
	check.NoError(t, err)
	return string(text), strings.Count(string(out), "DURABLE|")
}

var markWrite = regexp.MustCompile(`^1<[^>]*>, "DURABLE\|(.*)\|(.*)\|(.*)\\n"`)

// markDurable requires that the files at or below a path are durable now. The path is relative to the workload's
// directory.
func markDurable(operation, path string) { markStored(operation, path, "") }

// markStored requires that a text is durable now, in a file at or below a path.
func markStored(operation, path, text string) {
	fmt.Fprintf(os.Stdout, "DURABLE|%s|%s|%s\n", operation, path, text)
}

// syncRules checks each call against the state of the disk before it.
type syncRules struct {
	t         *testing.T
	dir       string
	disk      disk
	snapshots snapshotIndexes
	steps     []*regexp.Regexp // of orders
	reported  map[string]bool
	applied   map[string]int // how often each rule had something to check
}

func (r *syncRules) check(call systemCall) {
	if mark := markWrite.FindStringSubmatch(call.args); mark != nil {
		r.applied["returning"]++
		r.checkMark(mark[1], filepath.Join(r.dir, mark[2]), mark[3])
		return
	}

	paths := call.paths()
	target := paths[len(paths)-1]

	// No rule would see a file that was created by a call which is not traced.
	_, known := r.disk[target]
	ours := strings.HasPrefix(target, r.dir) && !strings.HasSuffix(target, "(deleted)")
	if strings.Contains(call.name, "write") && ours && !known {
		r.t.Fatalf("the trace does not show how %s was created: add that call to diskCalls", target)
	}

	if strings.HasPrefix(call.name, "rename") && !disposable.MatchString(target) {
		r.applied["renaming"]++
		r.report("before renaming "+paths[0], r.disk.unsynced(paths[0], paths[0]))
	}

	if losses, truncates := r.snapshots.uncovered(r.t, call); truncates {
		r.applied["truncating the Raft log"]++
		r.report("after truncating the Raft log", losses)
	}

	step := call.name + " " + target
	for i, order := range orders {
		if r.steps[i].MatchString(step) {
			r.checkOrder(order.what, r.steps[i].ReplaceAllString(step, order.files))
		}
	}
}

func (r *syncRules) checkMark(operation, path, text string) {
	if text != "" {
		r.report("after "+operation, r.disk.unsyncedText(path, text))
		return
	}

	changed := r.disk[path].changed > 0
	for _, file := range r.disk.below(path) {
		changed = changed || len(file.writes) > 0
	}
	if !changed {
		r.t.Errorf("after %s, the trace has no change of %s", operation, path)
	}

	r.report("after "+operation, r.disk.unsyncedNames(path, "/")) // the path may have been removed
	r.report("after "+operation, r.disk.unsynced(path, "/"))
}

func (r *syncRules) checkOrder(what, glob string) {
	for path, name := range r.disk {
		if matches, _ := filepath.Match(glob, path); matches && name.inode != nil {
			r.applied[what]++
			r.report("before "+what, r.disk.unsynced(path, filepath.Dir(path)))
		}
	}
}

func (r *syncRules) report(when string, losses []string) {
	for _, loss := range losses {
		if !r.reported[loss] {
			r.t.Error(strings.ReplaceAll(when+", a power failure could lose "+loss, r.dir+"/", ""))
		}
		r.reported[loss] = true
	}
}
