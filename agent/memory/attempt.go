package memory

import (
	"context"
	"errors"
	"slices"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	form "github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

// attempt is one try to store a note that no rule denies.
type attempt struct {
	ruled    *policy.Ruling
	request  *approval.Request
	inquiry  *approval.Inquiry
	requests *approval.Manager
}

// evaluateNote has the governor evaluate a note, and gives the note its salt, its cleared conditions and its approval,
// if it has one. The error says why the note may not be stored.
func (s *Store) evaluateNote(ctx context.Context, note *client.Note) (*attempt, error) {
	// To the rules, a note is the tool memory with the arguments scope and text.
	call := &policy.Call{Agent: s.agent, Session: "memories", Dir: s.dir, Tool: effect.MemoryTool}
	call.Event = "memory"
	call.Input, _ = pci.FromGo(map[string]any{"scope": note.Scope, "text": note.Text}) // no region takes invalid text

	review, err := s.governor.Review(ctx, call)
	if err != nil {
		return nil, err
	}

	ruled := review.Evaluate(form.Effects(note.Scope)...)
	if ruled.Verdict == effect.Deny {
		return nil, errors.New(ruled.Reason())
	}
	note.Cleared = ruled.Cleared

	// A request is recorded like a call, but without the words of the memory.
	call.Input = pci.Value{}
	review.NewAttempt(ruled, func(line *store.LogLine) {
		line.Command = "store a memory in " + note.Scope
	}).DigestInput()

	active, _ := review.Settings()
	requests := approval.NewManager(s.home.WithSettings(active))
	request, err := requests.MemoryRequest(s.agent, s.dir, note)
	if err != nil {
		return nil, err
	}

	inquiry := review.Inquiry()
	inquiry.Track(ctx, request)
	if inquiry.State() == outcome.RequestApproved {
		note.Approval = request.Call
	}
	return &attempt{ruled: ruled, request: request, inquiry: inquiry, requests: requests}, nil
}

// mustWait reports whether the note must not be submitted now.
func (a *attempt) mustWait() bool {
	if state := a.inquiry.State(); state != "" {
		return state != outcome.RequestApproved
	}

	// A team must be able to read the text. The region refuses the note, and keeps it as the request.
	asksTeam := func(rule *effect.Rule) bool { return rule.ApproverTeam() != "" }
	return a.ruled.Verdict == effect.Ask && !slices.ContainsFunc(a.ruled.ApprovalRules, asksTeam)
}

// requestApproval makes the note wait for a person. The error says why it cannot wait, for example because it was
// rejected.
func (a *attempt) requestApproval(ctx context.Context) (*Stored, error) {
	if err := a.requests.SetMemoryPending(ctx, a.request, true); err != nil {
		return nil, err
	}

	// The caller has submitted the note, which may have made the request.
	if !a.mustWait() {
		a.inquiry.Refresh(ctx)
	}

	denial, err := a.inquiry.Hold(ctx)
	if err != nil {
		return nil, err
	}
	if denial.Approval == "" {
		return nil, errors.New(denial.Reason)
	}
	return &Stored{PendingID: a.request.Call, Approval: denial.Approval}, nil
}

// forgetRequest forgets the request of a note that is stored, or that the region has denied.
func (a *attempt) forgetRequest(ctx context.Context) error {
	return errors.Join(a.requests.DeleteCopy(a.request), a.requests.SetMemoryPending(ctx, a.request, false))
}
