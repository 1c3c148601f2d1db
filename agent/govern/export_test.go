package govern

import (
	"testing"
	"time"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
)

// These give the external tests single steps of a decision. They use package governtest, which imports this package.

const UnsignedHint = unsignedHint

func DecideOnFault(call *policy.Call, ruled *policy.Ruling, fault error) Decision {
	return decideOnFault(call, ruled, fault)
}

func (g *Governor) mustCurrent(t testing.TB) *pipeline {
	t.Helper()
	p, err := g.currentPipeline()
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func (g *Governor) NewAttempt(t testing.TB, call *policy.Call) *record.Attempt {
	t.Helper()
	p := g.mustCurrent(t)
	return p.newAttempt(p.evaluator.Declare(call), time.Now())
}

func (g *Governor) HandleFault(t testing.TB, att *record.Attempt, fault error) Decision {
	t.Helper()
	return g.mustCurrent(t).handleFault(t.Context(), att, fault)
}
