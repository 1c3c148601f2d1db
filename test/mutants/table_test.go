package main

import "testing"

// TestEveryMutantApplies fails when a check that a mutant disables was rewritten or moved.
func TestEveryMutantApplies(t *testing.T) {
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
