package govern

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

// MemoryAttempt is one try to store a note that no rule denies. The caller submits the note itself.
type MemoryAttempt struct {
	governor *Governor
	att      *attempt
}

// BeforeMemory judges a note, and gives it its salt, its cleared conditions and its approval, if it has one. The error
// says why the note may not be stored.
func (g *Governor) BeforeMemory(ctx context.Context, agent, folder string, note *client.Note) (*MemoryAttempt, error) {
	current, err := g.currentFor(ctx, agent)
	if err != nil {
		return nil, err
	}
	ruled := current.judgeMemory(agent, folder, note)
	if ruled.Verdict == effect.Deny {
		return nil, errors.New(ruled.reason())
	}
	note.Cleared = ruled.Cleared

	// A request is recorded like a call, but without the words of the memory.
	call := &Call{Agent: agent, Session: "memories", Folder: folder, Tool: effect.MemoryTool, Event: "memory"}
	att := &attempt{call: call, ruled: &ruled, began: time.Now()}
	att.line = newLine(call, &ruled, att.began)
	att.line.Project = settings.ProjectOf(folder)
	att.line.Command = "store a memory in " + note.Scope
	att.pending = current.newPendingCall(att)

	if att.request, err = current.Approvals().MemoryRequest(agent, folder, note); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(ruled.regionalRules(), asks) {
		att.note = current.Approvals().Note(att.request)
		current.inquire(ctx, att)
	}
	if att.known.State == outcome.RequestApproved {
		note.Approval = att.request.Call
	}
	return &MemoryAttempt{governor: current, att: att}, nil
}

// MustWait reports whether the note must not be submitted now.
func (m *MemoryAttempt) MustWait() bool {
	if state := m.att.known.State; state != "" {
		return state != outcome.RequestApproved
	}

	// A team must be able to read the text. The region refuses the note, and keeps it as the request.
	asksTeam := func(rule *effect.Rule) bool { return rule.ApproverTeam() != "" }
	return m.att.ruled.Verdict == effect.Ask && !slices.ContainsFunc(m.att.ruled.Asking, asksTeam)
}

// Wait makes the note wait for a person, and returns the whole id of its call. The error says why it cannot wait, for
// example because it was rejected.
func (m *MemoryAttempt) Wait(ctx context.Context) (id string, err error) {
	governor := m.governor
	att := m.att
	if err := governor.Approvals().SetMemoryWaits(ctx, att.request, true); err != nil {
		return "", err
	}

	// The caller has submitted the note, which may have made the request.
	if !m.MustWait() {
		governor.inquire(ctx, att)
	}

	denial, err := governor.wait(att, "")
	if err == nil && att.waits {
		denial, err = governor.storeAndDeliver(ctx, att, denial)
	}
	if err != nil {
		return "", err
	}
	if denial.Approval == "" {
		return "", errors.New(denial.Reason)
	}
	return att.request.Call, nil
}

// Done forgets the request of a note that is stored, or that the region has denied.
func (m *MemoryAttempt) Done(ctx context.Context) error {
	approvals := m.governor.Approvals()
	return errors.Join(approvals.DropCopy(m.att.request), approvals.SetMemoryWaits(ctx, m.att.request, false))
}

// judgeMemory decides about storing a note. To the rules, that is the tool memory with the arguments scope and text.
func (g *Governor) judgeMemory(agent, folder string, note *client.Note) RuleDecision {
	call := &Call{Agent: agent, Folder: folder, Tool: effect.MemoryTool}
	call.Input, _ = pci.FromGo(map[string]any{"scope": note.Scope, "text": note.Text}) // no region takes invalid text

	about := g.subjectOf(call)
	about.isMemory = true
	about.Earlier = func() ([]condition.EarlierCall, error) {
		return nil, errors.New("a memory belongs to no conversation")
	}

	judge, _ := g.liveJudge() // the region has the last word
	return judge.decide(about, memory.Effects(note.Scope))
}
