package testregion

import (
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
)

// Enroll registers an agent of an owner. With teams, it is an approver in them.
func (r *Region) Enroll(id, owner string, teams ...any) *fsmtest.Sender {
	r.t.Helper()
	agent := r.Fed.Agent(id, r.Now)
	r.Accept(r.operator.Sign(action.AgentRegister, map[string]any{
		"region": r.Name, "agent_id": id, "agent_type": "PAT", "public_key": fmt.Sprintf("%x", agent.Key.Public()),
		"owner": owner, "approver": len(teams) > 0, "teams": append([]any{}, teams...),
	}, ""))
	return agent
}

// Call submits a call of a tool in a new session. more has further names and values of its data.
func (r *Region) Call(agent *fsmtest.Sender, tool string, more ...any) fsm.Receipt {
	r.t.Helper()
	session := fmt.Sprint("call-", r.index)
	opened := r.Accept(agent.Sign(action.SessionOpen, map[string]any{"region": r.Name, "session": session}, ""))
	data := fsmtest.Transition(session, "computing", append(more, "tool", tool)...)
	return r.Submit(agent.Sign(action.SessionTransition, data, opened.Head))[0]
}

// CallWithApprovalRequest is [Region.Call] with a request for approval, whose text has the zero salt. It also returns
// the call's id.
func (r *Region) CallWithApprovalRequest(
	agent *fsmtest.Sender, tool, text string, more ...any,
) (call string, _ fsm.Receipt) {
	r.t.Helper()
	digest, err := (&attachment.Attachment{Text: text}).Digest()
	must(r.t, err)
	return fmt.Sprintf("%x", digest.SHA256), r.Call(agent, tool, append(more, "request", digest.Fields())...)
}

// Binding returns data.binding for the approval of a [Region.Call] with the same arguments.
func (r *Region) Binding(tool string, more ...any) string {
	r.t.Helper()
	data, err := pci.FromGo(fsmtest.Transition("", "computing", append(more, "tool", tool)...))
	must(r.t, err)
	return fmt.Sprintf("%x", attachment.Binding(data))
}
