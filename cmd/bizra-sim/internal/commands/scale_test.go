package commands

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/sim/scale"
	"github.com/bizra/bizra/test/kit/check"
)

func TestScale_InterruptedMeasurementKeepsRecordedRuns(t *testing.T) {
	check.E2E(t)
	path := filepath.Join(t.TempDir(), "runs.json")
	check.NoError(t, report.WriteFile(path, check.Must(scale.Read("")).Write))
	before := check.Must(os.ReadFile(path))

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var errOut strings.Builder
	code := run(ctx, "dev", []string{"scale", "--data", path, "--measure", "leaf"}, io.Discard, &errOut)

	want := "leaf at 10% load: 7 regions, 0 children, 116 proofs per second\nbizra-sim: interrupted\n"
	if code != exitFailure || errOut.String() != want {
		t.Errorf("the command ended with %d and %q, want %d and %q", code, &errOut, exitFailure, want)
	}
	if !bytes.Equal(check.Must(os.ReadFile(path)), before) {
		t.Error("the recorded runs have changed")
	}
}
