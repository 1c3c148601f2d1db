package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/bizra/bizra/test/kit/check"
)

const door = `package door

func Opens(key, hour int, read, verify func() error) bool {
	if err := read(); err != nil {
		return false
	}
	if err := verify(); err != nil {
		return false
	}
	if key != 7 || hour > 22 && hour < 24 {
		return false
	}
	return hour >= 6
}
`

const doorTest = `package door

import "testing"

func TestKey(t *testing.T) {
	pass := func() error { return nil }
	if Opens(1, 12, pass, pass) || !Opens(7, 12, pass, pass) {
		t.Fail()
	}
	Opens(7, 3, pass, pass) // runs a check without needing it
}
`

func TestGenerate(t *testing.T) {
	mutants, err := generate("door.go", door)
	var got []string
	for _, m := range mutants {
		got = append(got, strings.TrimPrefix(m.name, "door.go Opens: "))
	}

	want := []string{
		"err != nil => false", "key != 7 => false", "hour > 22 && hour < 24 => false",
		"hour > 22 => true", "hour < 24 => true", "hour >= 6 => true",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got the mutants %q (%v), want %q", got, err, want)
	}
}

func TestScopeAndEquivalents_MatchCode(t *testing.T) {
	prog, err := readProgram("../../..", guarantees())
	if err != nil {
		t.Fatal(err)
	}

	for name, reason := range equivalents() {
		exists := slices.ContainsFunc(prog.mutants, func(m *mutant) bool { return m.name == name })
		if !exists || reason == "" {
			t.Errorf("equivalent.txt lists %q, which no longer exists or has no reason", name)
		}
	}
}

func TestRun_FindsSurvivorsAndResumes(t *testing.T) {
	check.E2E(t)
	t.Chdir(t.TempDir())
	err := os.CopyFS(".", fstest.MapFS{
		"go.mod":            {Data: []byte("module github.com/bizra/bizra\ngo 1.26\n")},
		"door/door.go":      {Data: []byte(door)},
		"door/door_test.go": {Data: []byte(doorTest)},
	})
	if err != nil {
		t.Fatal(err)
	}

	opts := options{count: 10, only: regexp.MustCompile(""), dir: "results", budget: time.Hour}
	for _, compiles := range []bool{true, false} {
		var out strings.Builder
		err := run(t.Context(), &out, []guarantee{{"doors", "door/door"}}, nil, opts)

		hasScore := regexp.MustCompile(`total +2 +0 +4\n`).MatchString(out.String())
		if err == nil || !hasScore || strings.Contains(out.String(), "compiling") != compiles {
			t.Errorf("got %v after:\n%s\nwant 2 killed, 4 survivors, and a compilation: %t", err, &out, compiles)
		}
	}
}

// runWithFiles tries the first mutants of door/door.go in a new module with some files.
func runWithFiles(ctx context.Context, t *testing.T, count uint, files map[string]string) error {
	t.Helper()
	module := fstest.MapFS{"go.mod": {Data: []byte("module github.com/bizra/bizra\ngo 1.26\n")}}
	for name, text := range files {
		module[name] = &fstest.MapFile{Data: []byte(text)}
	}
	t.Chdir(t.TempDir())
	check.NoError(t, os.CopyFS(".", module))

	opts := options{count: count, only: regexp.MustCompile(""), dir: "results", budget: time.Hour}
	return run(ctx, io.Discard, []guarantee{{"doors", "door/door"}}, nil, opts)
}

func TestRun_RejectsUnusableInput(t *testing.T) {
	for _, c := range []struct {
		want  string
		count uint
		files map[string]string
	}{
		{"if the code has moved, update", 1, nil},
		{"expected 'package'", 1, map[string]string{"door/door.go": "door"}},
		{"door/door.go has no checks", 1, map[string]string{"door/door.go": "package door"}},
		{"select none of the 6 mutants", 0, map[string]string{"door/door.go": door}},
		{"results: not a directory", 1, map[string]string{"door/door.go": door, "results": ""}},
		{"door.go.txt: is a directory", 1, map[string]string{"door/door.go": door, "results/door-door.go.txt/x": ""}},
		{"results.jsonl: is a directory", 1, map[string]string{"door/door.go": door, "results/results.jsonl/x": ""}},
	} {
		if err := runWithFiles(t.Context(), t, c.count, c.files); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

// TestRun_CountsNoBrokenTestAsKill checks that a test which fails for another reason than a mutant ends the run.
func TestRun_CountsNoBrokenTestAsKill(t *testing.T) {
	check.E2E(t)
	for want, test := range map[string]string{
		"compile the tests of door": doorTest + "var _ = undefined",
		"fails without a mutant":    strings.Replace(doorTest, "if Opens", "if !Opens", 1),
	} {
		err := runWithFiles(t.Context(), t, 1, map[string]string{"door/door.go": door, "door/door_test.go": test})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := runWithFiles(ctx, t, 1, map[string]string{"door/door.go": door, "door/door_test.go": doorTest})
	if want := "run the same command to continue"; !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("an interrupted run gives %v, want %q", err, want)
	}
}
