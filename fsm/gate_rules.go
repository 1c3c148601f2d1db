package fsm

import (
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// approved returns the ruling of work that has used a signed approval. r is that of the rules, or nil.
func approved(w *toolcall.Call, r *outcome.RuleDecision, kind string, used *approval) *outcome.RuleDecision {
	if r == nil {
		r = &outcome.RuleDecision{Verdict: effect.Allow}
		if len(w.Effects) > 0 {
			r.Effect = w.Effects[0]
		}
	}

	r.Approval = kind
	r.Approver = used.Approver
	r.ApprovedBy = used.ApprovedBy
	return r
}
