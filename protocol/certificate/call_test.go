package certificate_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestVerifyBundle_RejectsCertifiedApprovalOrResultWithForgedSignature(t *testing.T) {
	r := testregion.NewPods(t, testregion.GenesisMillis)
	agent := r.Join("pod")
	index := r.RunApproved(agent, "refund")
	call := must[*entry.Entry](t)(r.View().Entry(index))
	ended := r.Accept(agent.Sign(action.SessionTransition, fsmtest.Transition(call.Outcome.Session, "validated"), call.Outcome.Head))
	unsigned := r.Seal()

	for _, forged := range []string{"nothing", "approval", "result"} {
		b := r.Bundle(unsigned, index, "")
		b.Approval = &r.Bundle(unsigned, call.Grant(), "").Entry
		b.Result = &r.Bundle(unsigned, ended.Index, "").Entry
		if in := map[string]*certificate.Included{"approval": b.Approval, "result": b.Result}[forged]; in != nil {
			in.Data = withForgedProof(t, in.Data)
		}
		recertify(t, r.Fed, b, &b.Entry, b.Approval, b.Result)

		report := certificate.VerifyBundle(must[[]byte](t)(b.Marshal()), r.Document())
		if forged == "nothing" {
			check.NoError(t, report.Err())
		} else if !strings.Contains(stepSummary(report), forged+" fails") || report.Call != nil || report.Approval != nil {
			t.Errorf("with a forged %s: %s; want that step to fail, and no proven call or approval", forged, stepSummary(report))
		}
	}
}
