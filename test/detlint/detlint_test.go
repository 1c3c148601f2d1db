package main

import (
	"testing"

	"golang.org/x/tools/go/analysis/analysistest"

	"github.com/bizra/bizra/test/kit/program"
)

func TestAnalyzer_ReportsNondeterminism(t *testing.T) {
	program.Watch(t) // analysistest runs `go list`

	// A single run type-checks the standard library only once.
	found := map[string]int{}
	for _, result := range analysistest.Run(t, analysistest.TestData(), analyzer(), "order", "floats") {
		found[result.Pass.Pkg.Path()] += len(result.Diagnostics)
	}

	// least is the minimum number of findings, so that a package that is not checked fails the test.
	for path, least := range map[string]int{"order": 10, "floats": 20} {
		if found[path] < least {
			t.Errorf("%s: %d findings, want at least %d", path, found[path], least)
		}
	}
}
