package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// madeBundle returns a bundle of the last step of session s1, and its federation document.
func madeBundle(t testing.TB) (bundle, document []byte) {
	t.Helper()
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, last := r.Session("alice", "s1")
	bundle, err := r.Bundle(r.Seal(), last.Index, "s1").Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return bundle, r.Document().Canonical()
}

// writeBundle puts bundle.json and federation.json where a script runs.
func writeBundle(e *testscript.Env, bundle, document []byte) error {
	if err := os.WriteFile(filepath.Join(e.WorkDir, "bundle.json"), bundle, 0o600); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(e.WorkDir, "federation.json"), document, 0o600)
}

// TestVerifyScripts runs testdata/verify with a bundle.json and a federation.json.
func TestVerifyScripts(t *testing.T) {
	check.E2E(t)
	t.Parallel()
	bundle, document := madeBundle(t)
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/verify",
		RequireUniqueNames:  true,
		RequireExplicitExec: true,
		Setup:               func(e *testscript.Env) error { return writeBundle(e, bundle, document) },
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"exits": exits,
			"field": field,

			"withoutregion": withoutRegion,
		},
	})
}

// withoutRegion writes the successor of a document that removes a region.
func withoutRegion(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: withoutregion DOCUMENT REGION OUT")
	}

	was, err := federation.Parse([]byte(ts.ReadFile(args[0])))
	ts.Check(err)

	next := was.Next()
	next.RemoveRegion(args[1])
	ts.Check(os.WriteFile(ts.MkAbs(args[2]), next.Canonical(), 0o600))
}
