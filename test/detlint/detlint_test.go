package main

import (
	"testing"

	"golang.org/x/tools/go/analysis/analysistest"

	"github.com/bizra/bizra/test/kit/program"
)

func TestAnalyzer_ReportsNondeterminism(t *testing.T) {
	program.Watch(t) // analysistest runs `go list`

	// least is the minimum number of findings, so that a package that is not checked fails the test.
	for path, least := range map[string]int{"order": 10, "floats": 20} {
		found := 0
		for _, result := range analysistest.Run(t, analysistest.TestData(), analyzer(), path) {
			found += len(result.Diagnostics)
		}
		if found < least {
			t.Errorf("%s: %d findings, want at least %d", path, found, least)
		}
	}
}
