package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/root"
	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/testregion"
	"github.com/bizra/bizra/test/kit/vectors"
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
			leaderanalysis.New(policy).Analyze(call.Payload.Data, nil, 0), root.ExitNotAllowed,
			[]string{"what    denied", "effect  deletes", "(leader)", leaderanalysis.Confirmed, trust.InputNotAttested},
		},
		"false":         {&outcome.Analysis{Guard: leaderanalysis.GuardVersion, Policy: policy.ID}, root.ExitNotConfirmed, []string{"NOT CONFIRMED", "delete"}},
		"skipped":       {nil, root.ExitNotConfirmed, []string{"NOT CONFIRMED", "has no analysis"}},
		"another guard": {&outcome.Analysis{Guard: "0", Policy: policy.ID}, root.ExitNotConfirmed, []string{leaderanalysis.OtherGuard}},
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
	exit := run(t.Context(), []string{"verify", "-", "--federation", document}, bytes.NewReader(text), &out, &out)
	if exit != root.ExitNotAllowed || !strings.Contains(out.String(), "recorded: Bash") {
		t.Errorf("got %s, want that the step was not judged", &out)
	}
}

func TestVerifyPrintsOnlyWhatItVerified(t *testing.T) {
	var file bundleVectors
	vectors.Load(t, "bundles.json", &file)
	document := filepath.Join(t.TempDir(), "federation.json")

	for name, c := range map[string]struct{ says, omits string }{
		"an approved call": {
			says: `what    allowed, approved by "fay" as "fay" \(rule payment\): refund amount=900 order=A-1042 .*\n` +
				`grant   entry \d+, signed with key .* for this call's exact arguments\n` +
				`policy  constitution [0-9a-f]{16}\nresult  done, as reported by the agent in entry \d+\n`,
			omits: "NOT",
		},
		"an approved call without its arguments": {"refund \\(arguments not in this bundle\\)", "A-1042"},
		"a stripped approval":                    {"approval that is NOT IN THIS BUNDLE", "fay"},
		"a stripped result":                      {"result  not included", "not reported"},
		"a call without a later step":            {"result  not reported as of 2026-03-02 12:00:00 UTC", "not included"},
		"a session that ended without a result":  {"result  not reported: entry", "not included"},
		"a false request without the input":      {"arguments not in this bundle", "amount=1"},
		"the request of a private call":          {`request refund amount=1 order=A-1042 \(self-reported by the agent`, "exact arguments"},
		"a standing approval":                    {"the approver did not review this call", "exact arguments"},
		"a click":                                {"an unsigned click approval", "fay"},
	} {
		vector := file.Cases[slices.IndexFunc(file.Cases, func(v bundleVector) bool { return v.Name == name })]
		if err := os.WriteFile(document, []byte(file.Documents[vector.Document]), 0o600); err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		run(t.Context(), []string{"verify", "-", "--federation", document}, strings.NewReader(vector.Bundle), &out, &out)
		if !regexp.MustCompile(c.says).MatchString(out.String()) || strings.Contains(out.String(), c.omits) {
			t.Errorf("%s: got\n%swant %q, and not %q", name, &out, c.says, c.omits)
		}
	}
}
