package fsm_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/pattern"
)

func TestInjectionReport_NeedsPersonAndAttachment(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(1, 3))
	agent := r.RegisterOwnedAgent("alice", "acme", false)
	person := r.RegisterOwnedAgent("boss", "acme", true)
	longest := attachment.Digest{Length: pattern.ReportBytesMax}.Fields()
	tooLong := attachment.Digest{Length: pattern.ReportBytesMax + 1}.Fields()

	r.SubmitExpect(pci.Success, person.Sign(action.PatternReport, injectionReportData(longest), ""))
	r.SubmitExpect(pci.RejectRoleViolation, agent.Sign(action.PatternReport, injectionReportData(longest), ""))
	r.SubmitExpect(pci.RejectSchema, person.Sign(action.PatternReport, injectionReportData(tooLong), ""))
	r.SubmitExpect(pci.RejectSchema, person.Sign(action.PatternReport, injectionReportData("plain text"), ""))
}
