package commands

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/bizra/bizra/sim/scale"
	"github.com/bizra/bizra/test/kit/check"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"bizra-sim": func() { os.Exit(mainOrCannedRun()) }})
}

// mainOrCannedRun is the command. But if $CANNED_RUNS names a directory, a child process prints its flags and the
// report SEED.json from there instead of simulating, so that scripts can test the commands that start full-size runs.
func mainOrCannedRun() int {
	dir := os.Getenv("CANNED_RUNS")
	if isChild := slices.Contains(os.Args, "--html="); dir == "" || !isChild {
		return Main("dev")
	}

	fmt.Fprintln(os.Stderr, "child:", strings.Join(os.Args[3:], " "))
	text, err := os.ReadFile(filepath.Join(dir, strings.TrimPrefix(os.Args[3], "--seed=")+".json"))
	if err != nil {
		return exitFailure
	}
	fmt.Fprintf(os.Stdout, "%s", text)
	return exitOK
}

// TestScripts runs testdata/script: commands as a user types them, with their output. In addition to testscript's own
// commands there are
//
//	exits CODE bizra-sim …    the command ends with this code
//	field PATH TEST VALUE     the JSON object on the last command's output has this field, dots go
//	                          into it; TEST is is, above, below
func TestScripts(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir: "testdata/script", RequireUniqueNames: true, RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			runs, err := filepath.Abs(filepath.Join("..", "..", "..", "..", scale.File))
			env.Setenv("RUNS", runs)
			return err
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){"exits": checkExitCode, "field": checkJSONField},
	})
}

func checkExitCode(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND ARG…")
	}

	code := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v: %v", args[1:], err)
		}
		code = exit.ExitCode()
	}

	if fmt.Sprint(code) != args[0] {
		ts.Fatalf("%v ended with %d, want %s", args[1:], code, args[0])
	}
}

func checkJSONField(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: field PATH is|above|below VALUE")
	}

	var v any
	if err := json.Unmarshal([]byte(ts.ReadFile("stdout")), &v); err != nil {
		ts.Fatalf("the output is no JSON: %v", err)
	}

	for name := range strings.SplitSeq(args[0], ".") {
		switch of := v.(type) {
		case map[string]any:
			v = of[name]
		case []any:
			i, err := strconv.Atoi(name)
			ts.Check(err)
			if i >= len(of) {
				ts.Fatalf("%s: there are %d", args[0], len(of))
			}
			v = of[i]
		default:
			ts.Fatalf("there is no %s", args[0])
		}
	}

	is, number := v.(float64)
	want, err := strconv.ParseFloat(args[2], 64)
	switch {
	case args[1] == "is" && fmt.Sprint(v) == args[2]:
	case args[1] == "above" && number && err == nil && is > want:
	case args[1] == "below" && number && err == nil && is < want:
	default:
		ts.Fatalf("%s is %v, want it %s %s", args[0], v, args[1], args[2])
	}
}
