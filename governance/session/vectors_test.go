package session_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/test/kit/vectors"
)

func TestVectors_Session(t *testing.T) {
	var file struct {
		Cases []struct {
			Table map[string][]string
			Steps []struct {
				From, To, Type string
				OK             bool
			}
		}
	}

	vectors.Load(t, "session.json", &file)
	checked := 0
	for _, c := range file.Cases {
		for from, to := range c.Table {
			s, ok := session.ParseState(from)
			var names []string
			for _, n := range s.Successors() {
				names = append(names, n.String())
			}

			slices.Sort(names)
			slices.Sort(to)
			if !ok || !slices.Equal(names, to) {
				t.Errorf("%s leads to %v, the table says %v", from, names, to)
			}

			checked++
		}
		for _, step := range c.Steps {
			if step.Type != "standard" {
				continue // the reference checks the table only for these
			}
			from, ok1 := session.ParseState(step.From)
			to, ok2 := session.ParseState(step.To)
			if !ok1 || !ok2 || session.StepAllowed(from, to) != step.OK {
				t.Errorf("%s → %s: allowed %v, the reference says %v",
					step.From, step.To, session.StepAllowed(from, to), step.OK)
			}
			checked++
		}
	}

	if checked < 100 {
		t.Fatalf("only %d cases were checked", checked)
	}
}
