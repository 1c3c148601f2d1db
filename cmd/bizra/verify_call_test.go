package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/leaderanalysis"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestVerifyRepeatsTheAnalysis(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	document := filepath.Join(t.TempDir(), "federation.json")
	if err := os.WriteFile(document, fed.Document.Canonical(), 0o600); err != nil {
		t.Fatal(err)
	}

	policy := fed.Document.Constitution.Policy(nil)
	data := map[string]any{"region": "a", "session": "s", "tool": "Bash", "input": "rm -rf /", "effects": []any{}}
	call := fed.Agent("eve", testregion.Start).Sign("session.transition", data, fmt.Sprintf("%x", fed.Document.Digest()))

	for name, c := range map[string]struct {
		recorded *outcome.Analysis
		exit     int
		says     []string
	}{
		"honest": {
			leaderanalysis.New(policy).Analyze(call.Payload.Data, nil), root.ExitOK,
			[]string{"DENIED", "effect  deletes", "(leader)", leaderanalysis.Confirmed, trust.InputNotAttested},
		},
		"false":         {&outcome.Analysis{Guard: leaderanalysis.GuardVersion, Policy: policy.ID}, root.ExitDenied, []string{"NOT VALID", "delete"}},
		"skipped":       {nil, root.ExitDenied, []string{"NOT VALID", "has no analysis"}},
		"another guard": {&outcome.Analysis{Guard: "0", Policy: policy.ID}, root.ExitOK, []string{leaderanalysis.OtherGuard}},
	} {
		region := testregion.New(t, fed, "a")
		receipt := region.Apply(fsm.EncodeProofs(region.Now, [][]byte{call.Canonical()}, c.recorded)).Receipts[0]
		text, err := region.Bundle(region.Seal(), receipt.Index, "").Marshal()
		if err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		exit := run(t.Context(), []string{"verify", "-", "--federation", document}, bytes.NewReader(text), &out, &out)
		t.Log(out.String())
		for _, want := range c.says {
			if exit != c.exit || !strings.Contains(out.String(), want) {
				t.Errorf("%s: exit code %d, want %d and the text %q", name, exit, c.exit, want)
			}
		}
	}
}

func TestVerifyDoesNotCallARecordAccepted(t *testing.T) {
	fed := fsmtest.New(4, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration)
	document := filepath.Join(t.TempDir(), "federation.json")
	if err := os.WriteFile(document, fed.Document.Canonical(), 0o600); err != nil {
		t.Fatal(err)
	}

	data := map[string]any{"region": "a", "session": "s", "to": "suspended", "tool": "Bash", "input": "rm -rf /"}
	step := fed.Agent("eve", testregion.Start).Sign("session.transition", data, fmt.Sprintf("%x", fed.Document.Digest()))
	region := testregion.New(t, fed, "a")
	receipt := region.Apply(fsm.EncodeProofs(region.Now, [][]byte{step.Canonical()})).Receipts[0]
	text, err := region.Bundle(region.Seal(), receipt.Index, "").Marshal()
	if err != nil {
		t.Fatal(err)
	}

	var out strings.Builder
	run(t.Context(), []string{"verify", "-", "--federation", document}, bytes.NewReader(text), &out, &out)
	if !strings.Contains(out.String(), "recorded, not judged: Bash") {
		t.Errorf("got %s, want that the step was not judged", &out)
	}
}
