package localapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	reachTimeout     = 5 * time.Second
	submitRetriesMax = 12 // enough for an election
)

// RegionApprover returns an approver whose key is in a file. With "" for the path, it can only list.
func RegionApprover(region *client.Client, keyPath string) *operate.Approver {
	approver := &operate.Approver{Region: region}
	if keyPath == "" {
		return approver
	}

	// Without the public key, the region cannot select this person's calls. Open reports what is wrong with the file.
	if public, err := readPublicKey(keyPath); err == nil {
		approver.Public = &public
	}
	approver.Open = func(ask operate.Passphrase) (pci.Signer, error) { return keyfile.Open(keyPath, ask) }
	return approver
}

// readPublicKey returns the public half of a key file. Only a key with a passphrase has a .pub file beside it.
func readPublicKey(keyPath string) ([32]byte, error) {
	if key, err := pci.LoadKey(keyPath); err == nil {
		return key.Public(), nil
	}
	return keyfile.PublicKey(keyPath)
}

// LocalApprover is [RegionApprover] for the region of this machine's agents. It shows their calls with unmasked
// arguments.
func LocalApprover(home *homedir.Home, keyPath, userAgent string) *operate.Approver {
	quick := client.Config{RetriesMax: len(home.Nodes()), AttemptTimeout: reachTimeout, UserAgent: userAgent}
	approver := RegionApprover(home.Connect(quick), keyPath)
	approver.Sender = home.Connect(client.Config{RetriesMax: submitRetriesMax, UserAgent: userAgent})
	approver.Workstation = machine{home}
	if keyPath == home.ApproverPath() {
		approver.Open = func(ask operate.Passphrase) (pci.Signer, error) { return OpenApproverKey(keyPath, ask) }
	}
	return approver
}

// OpenApproverKey opens the approver key of a home. It must have a passphrase, because the home's agents run as the
// same user.
func OpenApproverKey(path string, ask func() ([]byte, error)) (pci.Signer, error) {
	key, err := keyfile.OpenProtected(path, ask)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("approver key %s not found: create one with `bizra up --approver`, "+
			"or specify another with --approver-key", format.Tilde(path))
	}
	return key, err
}

// ApproveStanding signs a standing approval for each agent that this machine has used.
func ApproveStanding(
	ctx context.Context, home *homedir.Home, standing *approval.StandingApproval, signer *operate.ApprovalSigner,
) error {
	return approval.NewManager(home).ApproveStanding(standing, func(grant client.Grant) (string, error) {
		if err := home.Outbox().EnsureRegistered(ctx, grant.AgentID); err != nil {
			return "", fmt.Errorf("look up the agent in the region: %w", err)
		}
		return signer.ID(), signer.Approve(ctx, grant)
	})
}

// machine has the copies that a home keeps of its waiting calls. They give arguments, but never a state.
type machine struct{ home *homedir.Home }

// Complete implements [operate.Workstation].
func (m machine) Complete(
	ctx context.Context, calls []operate.PendingCall, digits string, addMax int,
) []operate.PendingCall {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()

	for i := range calls {
		if _, err := approval.NewManager(m.home).PendingCall(calls[i].Call); errors.Is(err, approval.ErrChanged) {
			calls[i].Warning = err.Error()
		}
	}

	for _, kept := range approval.NewManager(m.home).PendingCalls() {
		if !strings.HasPrefix(kept.Call, digits) {
			continue
		}

		// Any agent can ask under the id of a call that it has seen in the ledger.
		isSame := func(call operate.PendingCall) bool { return call.Call == kept.Call && call.AgentID == kept.AgentID }
		if i := slices.IndexFunc(calls, isSame); i >= 0 {
			calls[i] = m.localCall(&calls[i].Request, kept)
			continue
		}
		if addMax == 0 {
			continue
		}

		if request := m.unlistedRequest(ctx, kept); request.State != "" {
			addMax--
			call := m.localCall(&request, kept)
			call.NeedsOtherKey = len(request.By) > 0
			calls = append(calls, call)
		}
	}
	return calls
}

// unlistedRequest returns the request of a call that is not in the person's inbox. It is empty if the call is over.
func (m machine) unlistedRequest(ctx context.Context, kept *approval.Request) wire.Request {
	request, err := approval.NewManager(m.home).State(ctx, kept)
	isOnItsWay := request.State == "" && approval.NewManager(m.home).Note(kept).Queued
	if err == nil && !isOnItsWay {
		return request
	}

	asked, _ := time.Parse(store.TimeLayout, kept.At) // it is only shown
	return wire.Request{
		Call:    kept.Call,
		State:   outcome.RequestPending,
		Asked:   outcome.Time(asked.UnixMilli()),
		Until:   outcome.Time(kept.ExpiresAt.UnixMilli()),
		AgentID: kept.AgentID,
		Effects: kept.Effects,
	}
}

func (m machine) localCall(request *wire.Request, kept *approval.Request) operate.PendingCall {
	facts, _ := pci.Parse(kept.Context, pci.Limits{BytesMax: approval.ReadableMax}) // most calls have none
	call := operate.PendingCall{
		Request: *request,
		ID:      wire.RequestName(kept.Call, request.Entry),
		Dir:     format.Tilde(kept.Dir),
		Summary: kept.Command(),
		Input:   operate.ListArguments(kept.Input),
		Context: operate.ListArguments(facts),
		Origins: kept.Origins,
		Local:   true,
	}
	call.Hidden = false
	call.Tool = kept.Tool
	call.KeylessRepeat = kept.Repeat
	call.MarkRepeat()
	if call.Repeats != 0 {
		call.Key = kept.Key
	}

	// The person reads the copy, so the approval must bind that. An agent may have signed another input under its id.
	call.Bound = ""
	if call.Disclosed {
		var dir string
		call.Bound, dir = kept.BoundFields()
		call.Dir = format.Tilde(cmp.Or(dir, kept.Dir))
	}

	if excerpt, err := injection.ExcerptsOf(m.home).Excerpt(kept.ID); err == nil {
		call.Excerpt = excerpt.Text
	}

	// The region does not know the person's own rules.
	if len(call.Rules) == 0 && kept.Rule != "" {
		call.Rules = []string{kept.Rule}
		call.Message = kept.Message
	}
	if len(call.Rules) != 1 || call.IsRepeat() { // no standing approval covers a repeat
		return call
	}

	_, err := approval.NewManager(m.home).NewStanding(call.Rules[0], kept.RealProject, kept.ToolVersion)
	if err == nil {
		call.Project = kept.RealProject
	}
	return call
}

// Decided implements [operate.Workstation].
func (m machine) Decided(call *operate.PendingCall, signer string, approved bool) {
	approval.NewManager(m.home).LogDecision(callIDsOf(call), signer, "", approved)
}

// Withdraw implements [operate.Workstation].
func (m machine) Withdraw(ctx context.Context, call *operate.PendingCall) error {
	return approval.NewManager(m.home).Withdraw(ctx, callIDsOf(call))
}

// callIDsOf returns the ids of a call. Its copy may be gone, because a fast agent has used the approval already.
func callIDsOf(call *operate.PendingCall) *approval.Request {
	return &approval.Request{ID: wire.ShortID(call.Call), Call: call.Call, AgentID: call.AgentID}
}

// ApproveAlways implements [operate.Workstation].
func (m machine) ApproveAlways(ctx context.Context, call *operate.PendingCall, signer *operate.ApprovalSigner) error {
	kept, err := approval.NewManager(m.home).PendingCall(call.Call)
	if err != nil {
		return err
	}

	standing, err := approval.NewManager(m.home).NewStanding(call.Rules[0], call.Project, kept.ToolVersion)
	if err != nil {
		return err
	}
	return ApproveStanding(ctx, m.home, standing, signer)
}
