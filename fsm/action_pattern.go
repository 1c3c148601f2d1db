package fsm

import (
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/patterns"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/pattern"
)

func (*parsedAction) readInjectionReport(data *pci.Object) { pattern.ReadReport(data) }

// reportInjection accepts only a person's report. It changes no state, because finders read the entries.
func (*Machine) reportInjection(eval *evaluation) error {
	if !eval.sender.Operator && !eval.sender.Agent.Approver {
		return module.Deny(pci.RejectRoleViolation, approvals.ReasonNoApprover)
	}
	return nil
}

func (a *parsedAction) readPattern(data *pci.Object) { a.elevated = pattern.Read(data) }

func (m *Machine) elevatePattern(eval *evaluation) error {
	return patterns.Elevate(m.exec(), eval.env.Sender.AgentID, &eval.act.elevated)
}

func (m *Machine) recordChildPatterns(eval *evaluation) error {
	report := &eval.act.child
	return patterns.RecordReport(m.exec(), eval.env.Sender.AgentID, report.Name, report.Patterns)
}
