package main

import "testing"

// TestMutants_AllApply fails when a check that a mutant disables was rewritten or moved.
func TestMutants_AllApply(t *testing.T) {
	if len(mutants()) == 0 {
		t.Fatal("there are no mutants")
	}
	for _, m := range mutants() {
		for _, e := range m.edits {
			if _, err := e.apply("../.."); err != nil {
				t.Errorf("%s: %v", m.name, err)
			}
		}
	}
}
