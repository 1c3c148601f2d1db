package faults

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Fault is what happens at a call, in the syntax of strace.
type Fault string

// The faults.
const (
	EIO    Fault = "error=EIO"
	ENOSPC Fault = "error=ENOSPC"
	Kill   Fault = "signal=SIGKILL"
)

// Point is a fault at the Nth call of a kind in every thread. strace counts the calls of each thread separately, so all
// points together cover every call.
type Point struct {
	Call  string
	N     int
	Fault Fault

	// With a File, only calls on that path in the data directory count. Step is the work that they belong to.
	File, Step string
}

// Inject returns the point as an argument of strace's option -e.
func (p Point) Inject() string {
	inject := fmt.Sprintf("inject=%s:%s:when=%d", p.Call, p.Fault, p.N)
	if p.File != "" && p.Fault == ENOSPC {
		return inject + "+" // the disk stays full
	}
	return inject
}

// String returns a description.
func (p Point) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s %s %d %s %s", p.Step, p.Call, p.N, p.Fault, p.File))
}

// Steps aims the faults at certain work. Otherwise nearly all would hit the start, which makes the first calls of each
// thread. Each pattern matches "CALL FILE", and no two match the same.
type Steps map[string]*regexp.Regexp

var fileInDataDir = regexp.MustCompile(`/run-\d+/home/([^">]+)`)

// parsePoint returns the call in a line of a trace as a point without N and Fault. With steps, it takes only calls of
// theirs that may change the disk.
func (s Steps) parsePoint(call, line string) (_ Point, ok bool) {
	if s == nil {
		_, known := fileSystemCalls()[call]
		return Point{Call: call}, known
	}

	file := fileInDataDir.FindStringSubmatch(line)
	changes := fileSystemCalls()[call] && !strings.Contains(line, "O_RDONLY") || call == "unlinkat"
	if file == nil || !changes {
		return Point{}, false
	}

	for name, pattern := range s {
		if pattern.MatchString(call + " " + file[1]) {
			return Point{Call: call, File: file[1], Step: name}, true
		}
	}
	return Point{}, false
}

// faults returns what can happen at the point's call. A step gets one kind of error, to keep its points few.
func (p Point) faults() []Fault {
	switch {
	case !fileSystemCalls()[p.Call]:
		return []Fault{EIO, Kill}
	case p.Step != "":
		return []Fault{ENOSPC, Kill}
	}
	return []Fault{EIO, ENOSPC, Kill}
}

// fileSystemCalls returns the system calls with which a node uses its file system, and whether each can fail with
// ENOSPC.
func fileSystemCalls() map[string]bool {
	m := map[string]bool{}
	for _, c := range strings.Fields("openat write pwrite64 pwritev writev fsync fdatasync ftruncate fallocate rename renameat renameat2 mkdirat link linkat") {
		m[c] = true
	}
	for _, c := range strings.Fields("read pread64 close fstat newfstatat statx statfs fstatfs getdents64 unlinkat lseek flock fcntl fchmodat sync_file_range") {
		m[c] = false
	}
	return m
}

var traceLine = regexp.MustCompile(`^(\d+)\s+(\w+)\(`)

// Points returns all points of a run that strace has traced, sorted. steps may be nil.
func Points(trace io.Reader, steps Steps) ([]Point, error) {
	type threadCall struct {
		thread string
		call   Point
	}
	count := map[threadCall]int{}
	most := map[Point]int{}
	lines := bufio.NewScanner(trace)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		m := traceLine.FindStringSubmatch(lines.Text())
		if m == nil {
			continue // the end of a call that another interrupted, a signal, an exit
		}
		call, ok := steps.parsePoint(m[2], lines.Text())
		if !ok {
			continue
		}

		at := threadCall{m[1], call}
		count[at]++
		most[at.call] = max(most[at.call], count[at])
	}

	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("read what strace wrote: %w", err)
	}

	var points []Point
	for point, last := range most {
		for n := range last {
			for _, fault := range point.faults() {
				point.N = n + 1
				point.Fault = fault
				points = append(points, point)
			}
		}
	}

	slices.SortFunc(points, func(a, b Point) int {
		return cmp.Or(cmp.Compare(a.Call, b.Call), cmp.Compare(a.File, b.File),
			cmp.Compare(a.N, b.N), cmp.Compare(a.Fault, b.Fault))
	})
	return points, nil
}

// Sample returns a random selection of points, with as many of rare calls as of frequent ones.
func Sample(points []Point, count int, rng *rand.Rand) []Point {
	if count >= len(points) {
		return points
	}

	byCall := map[string][]Point{}
	for _, p := range points {
		byCall[p.Step+p.Call] = append(byCall[p.Step+p.Call], p)
	}

	names := slices.Sorted(maps.Keys(byCall))
	for _, name := range names {
		rng.Shuffle(len(byCall[name]), func(i, j int) {
			byCall[name][i], byCall[name][j] = byCall[name][j], byCall[name][i]
		})
	}

	var drawn []Point
	for round := 0; len(drawn) < count; round++ {
		rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		for _, name := range names {
			if list := byCall[name]; round < len(list) && len(drawn) < count {
				drawn = append(drawn, list[round])
			}
		}
	}

	return drawn
}

const trace = `101 openat(AT_FDCWD, "/home/raft/raft.db", O_RDWR|O_CREAT, 0600) = 5
102 pwrite64(5, "x"..., 4096, 0 <unfinished ...>
101 pwrite64(5, "y"..., 4096, 4096)  = 4096
102 <... pwrite64 resumed>)             = 4096
101 pwrite64(5, "z"..., 4096, 8192)  = 4096
101 --- SIGURG {si_signo=SIGURG} ---
101 fdatasync(5)                        = 0
103 getpid()                            = 1
101 +++ exited with 0 +++
`

func TestPoints(t *testing.T) {
	points, err := Points(strings.NewReader(trace), nil)
	if err != nil {
		t.Fatal(err)
	}

	want := []Point{}
	for _, c := range []struct {
		call string
		n    int
	}{{"fdatasync", 1}, {"openat", 1}, {"pwrite64", 1}, {"pwrite64", 2}} {
		for _, fault := range []Fault{EIO, ENOSPC, Kill} {
			want = append(want, Point{Call: c.call, N: c.n, Fault: fault})
		}
	}

	if !slices.Equal(points, want) {
		t.Errorf("%v\nwant %v", points, want)
	}
	if got := points[1].Inject(); got != "inject=fdatasync:error=ENOSPC:when=1" {
		t.Errorf("Inject() = %q, want ENOSPC at the first fdatasync", got)
	}
}

func TestPoints_WithSteps(t *testing.T) {
	const trace = `1 write(5</run-7/home/raft/log>, ""..., 9) = 9
1 openat(AT_FDCWD</>, "/run-7/home/state/a.packing", O_RDONLY) = 6
1 write(6</run-7/home/state/a.packing>, ""..., 9) = 9
`
	got, err := Points(strings.NewReader(trace), Steps{"pack": regexp.MustCompile(`packing$`)})
	want := []Point{{"write", 1, ENOSPC, "state/a.packing", "pack"}, {"write", 1, Kill, "state/a.packing", "pack"}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the points of packing are %v, %v; want %v", got, err, want)
	}
}

func TestSample(t *testing.T) {
	points, err := Points(strings.NewReader(trace), nil)
	if err != nil {
		t.Fatal(err)
	}

	draw := func(count int) []Point { return Sample(points, count, rand.New(rand.NewPCG(1, 2))) }
	if !slices.Equal(draw(5), draw(5)) {
		t.Error("a seed draws twice")
	}

	some := draw(3)
	seen := map[string]bool{}
	for _, p := range some {
		seen[p.Call] = true
	}

	if len(some) != 3 || len(seen) != 3 {
		t.Errorf("%v: not one of each call", some)
	}
	if got := draw(1000); len(got) != len(points) {
		t.Errorf("%d of %d points", len(got), len(points))
	}
}
