package fsm

import (
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/patterns"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/pattern"
)

// readInjectionReport only validates payload.data of pattern.report, because the handler needs none of it.
func (*parsedAction) readInjectionReport(data *pci.Object) { pattern.ReadReport(data) }

// reportInjection is the handler of pattern.report, which reports a prompt injection. It accepts the report only from
// an operator or an approver. It changes no state, because the agents that analyze these reports read them from the
// ledger.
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

// recordChildPatterns is the handler of child.report, by which a child federation reports its patterns (statements that
// agents share with all nodes) to this region, its parent.
func (m *Machine) recordChildPatterns(eval *evaluation) error {
	report := &eval.act.child
	return patterns.RecordReport(m.exec(), eval.env.Sender.AgentID, report.Name, report.Patterns)
}
