package approval

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/calltext"
	"github.com/bizra/bizra/service/homefile"
	"github.com/bizra/bizra/service/outbox"
	"github.com/bizra/bizra/service/settings"
	"github.com/bizra/bizra/service/store"
)

// Limits of requests.
const (
	WaitingMax  = 100      // calls; the oldest one is dropped to make room
	ReadableMax = 64 << 10 // bytes of input that a person can be expected to read

	waitingTTL    = 24 * time.Hour // then a call is dropped
	regionTimeout = 10 * time.Second

	dirWaiting  = "waiting"  // calls that wait for an approval
	dirStanding = "standing" // projects of the standing approvals
)

// Manager has the requests and approvals of a home, under one value of its settings. It is safe for concurrent use.
type Manager struct {
	settings *settings.Settings
	store    *store.Store
	outbox   *outbox.Outbox
}

// NewManager returns the manager of a home. It keeps nothing in memory.
func NewManager(inForce *settings.Settings, log *store.Store, sender *outbox.Outbox) *Manager {
	return &Manager{settings: inForce, store: log, outbox: sender}
}

// ErrNotWaiting indicates an id without a waiting call.
var ErrNotWaiting = errors.New("no call waits for an approval")

// Request is a call that needs a person's approval before it runs.
type Request struct {
	ID      string          `json:"id"`   // id of the first attempt in the log
	Call    string          `json:"call"` // call id, which the approver signs; see [Manager.Check]
	At      string          `json:"at"`   // time of the first attempt
	AgentID string          `json:"agent_id"`
	Project string          `json:"project"`
	Folder  string          `json:"folder"`
	Tool    string          `json:"tool"`
	Input   pci.Value       `json:"-"`
	Text    json.RawMessage `json:"input"` // Input as it is stored
	Effects []effect.Effect `json:"effects"`
	Rule    string          `json:"rule"` // from the constitution, not from the file
	Message string          `json:"message"`

	ToolVersion string `json:"tool_version,omitempty"` // digest of the tool's declaration and definition, if it has any
	InSession   string `json:"in_session,omitempty"`   // keyed digest of Call and the session that made it

	// RealProject is where the project of Folder is now, without links. A standing approval is for that.
	RealProject string `json:"real_project,omitempty"`

	Until    time.Time `json:"until,omitzero"` // end of the approval; zero without one
	Once     bool      `json:"once,omitempty"`
	Approver string    `json:"approver,omitempty"` // agent_id of the signer
	Ending   bool      `json:"ending,omitempty"`   // a person ended the approval, but the region still has it
}

// Digest returns a digest of everything that is known about the call. Forms send it back, so that a decision applies
// only to what the person saw. The ID is too short for that: an agent can give it to another call.
func (req *Request) Digest() string {
	return fmt.Sprintf("%x", sha256.Sum256(homefile.Marshal(req)))
}

// Approved reports whether the call has a valid approval.
func (req *Request) Approved() bool { return time.Now().Before(req.Until) }

// Ends returns when the approval expires. Without an approval, it returns when the call is dropped.
func (req *Request) Ends() time.Time {
	if req.Approved() {
		return req.Until
	}
	at, err := time.Parse(store.TimeForm, req.At)
	if err != nil {
		return time.Time{}
	}
	return at.Add(waitingTTL)
}

// Command returns the call in one line, without secrets.
func (req *Request) Command() string {
	return calltext.Command(req.Tool, req.Folder, calltext.Arguments(req.Input))
}

// Masked returns the call without the secrets in its input. Use it for output that an agent may read.
func (req *Request) Masked() *Request {
	masked := *req
	masked.Input = pci.Value{}
	masked.Text = calltext.MaskedInput(calltext.Arguments(req.Input))
	return &masked
}

// Arguments returns the whole input as named values, even if it is not an object.
func (req *Request) Arguments() []pci.Field {
	if req.Input.Kind() != pci.ObjectKind {
		return []pci.Field{{Name: "input", Value: req.Input}}
	}
	return req.Input.Fields()
}

// CallID returns a digest of the agent, place, tool with its version, input and effects of a call. It ignores the
// description of a shell command, because agents word it differently each time. It also ignores the machine's name,
// which may change while the call waits.
func (m *Manager) CallID(req *Request) string {
	if call := m.memoryCall(req); call != "" {
		return call
	}

	// JSON has the fields of a map in sorted order.
	fields := map[string]pci.Value{}
	for _, field := range req.Arguments() {
		fields[field.Name] = field.Value
	}

	// For other tools, a description is an argument like any other.
	shells := []string{"bash", "powershell", "shell", "run_shell_command"}
	if slices.Contains(shells, strings.ToLower(req.Tool)) {
		delete(fields, "description")
	}

	_, agent, _ := strings.Cut(req.AgentID, ".")
	kind := int(req.Input.Kind())
	parts := []any{agent, req.Project, req.Folder, req.Tool, req.ToolVersion, kind, fields, req.Effects}
	return m.settings.Keyed("call", string(homefile.Marshal(parts)))
}

// Identify sets the ids of a new request, which was made in a CLI session.
func (m *Manager) Identify(req *Request, session string) {
	req.Call = m.CallID(req)
	req.InSession = m.settings.Keyed("in-session", req.Call+session)
}

// Check returns an error if the call does not match its id. An agent could edit the file of a waiting call, so that a
// person reads one command and approves another.
func (m *Manager) Check(req *Request) error {
	if m.CallID(req) != req.Call {
		return fmt.Errorf("the call %s was changed since it was denied: do not approve it, and find out who changed %s",
			req.ID, m.WaitingPath(req.ID))
	}
	return nil
}

// WaitingPath returns the path of a request's file.
func (m *Manager) WaitingPath(id string) string { return m.settings.Path(dirWaiting, id+".json") }

// IsApproved reports whether the files say that a person has signed an approval of a call.
func (m *Manager) IsApproved(req *Request, session string) bool {
	return slices.ContainsFunc(m.WaitingCalls(), func(waiting *Request) bool {
		return waiting.Approved() && m.IsFor(waiting, req, session)
	})
}

// Hold stores a call until a person approves it. If the same call waits already or is approved, Hold returns that one.
func (m *Manager) Hold(req *Request, session string) (*Request, error) {
	// Equal calls that were made at the same moment have a file each. The person may have approved any of them.
	var same *Request
	for _, other := range m.WaitingCalls() {
		if m.IsFor(other, req, session) && !other.over() && (same == nil || other.Approved()) {
			same = other
		}
	}

	if same != nil {
		return same, nil
	}
	return req, m.HoldRequest(req)
}

// ForgetExpired deletes the requests that are over, which may have the text of a memory. It ignores errors.
func (m *Manager) ForgetExpired() {
	for _, req := range m.WaitingCalls() {
		if req.over() {
			_ = m.DropRequest(req)
		}
	}
}

// over reports whether the call has waited too long, or its approval has expired.
func (req *Request) over() bool {
	return !req.Approved() && (!req.Until.IsZero() || time.Now().After(req.Ends()))
}

// forgetOld deletes the calls that are over, and the oldest ones if there are too many.
func (m *Manager) forgetOld(all []*Request) error {
	for i, req := range all {
		crowdedOut := !req.Approved() && len(all)-i >= WaitingMax
		if !req.over() && !crowdedOut {
			continue
		}
		if err := m.DropRequest(req); err != nil {
			return err
		}
	}
	return nil
}

// WaitingCall returns a waiting call by its id. Every error matches [ErrNotWaiting].
func (m *Manager) WaitingCall(id string) (*Request, error) {
	if strings.Trim(id, store.IDDigits) != "" || id == "" {
		return nil, fmt.Errorf("%w under the id %.40q", ErrNotWaiting, id)
	}

	var req Request
	found, err := homefile.ReadIfWhole(m.WaitingPath(id), &req)
	if err == nil && !found {
		return nil, fmt.Errorf("%w under the id %q", ErrNotWaiting, id)
	}
	if err == nil && len(req.Text) > 0 {
		req.Input, err = pci.Parse(req.Text, pci.Limits{BytesMax: ReadableMax, DepthMax: calltext.InputDepthMax})
	}
	if err != nil {
		return nil, fmt.Errorf("%w under the id %q: %w", ErrNotWaiting, id, err)
	}

	// An agent may have written the file, and the call id does not cover these fields.
	rule := m.ruleFor(req.Effects)
	req.ID = id
	req.AgentID = settings.RenamedAgent(req.AgentID, m.settings.Config.Name)
	req.RealProject = settings.RealProject(req.Folder)
	req.Rule = rule.Name
	req.Message = rule.Message
	return &req, nil
}

// ruleFor returns the rule in force that decides about some effects. It is empty if none matches.
func (m *Manager) ruleFor(effects []effect.Effect) effect.Rule {
	policy, _ := m.settings.PolicyOrDefault()
	decision := effect.Decide(policy.Rules, effect.Call{Effects: effects})
	if floor := policy.Floor; floor != nil {
		if least := effect.Decide(floor.Rules, effect.Call{Effects: effects}); least.Verdict.Stricter(decision.Verdict) {
			return floor.Rules[least.Rule]
		}
	}

	if decision.Rule < 0 {
		return effect.Rule{}
	}
	return policy.Rules[decision.Rule]
}

// WaitingCalls returns all waiting calls, oldest first.
func (m *Manager) WaitingCalls() []*Request {
	all := []*Request{}
	for _, path := range m.settings.Glob(dirWaiting, "*.json") {
		// A file that is damaged, or was deleted meanwhile, must not block other calls.
		if req, err := m.WaitingCall(strings.TrimSuffix(filepath.Base(path), ".json")); err == nil {
			all = append(all, req)
		}
	}
	slices.SortStableFunc(all, func(a, b *Request) int { return strings.Compare(a.At, b.At) })
	return all
}

// Grant returns the approval for an approver to sign.
func (req *Request) Grant(until time.Time, once bool) client.Grant {
	return client.Grant{AgentID: req.AgentID, Call: req.Call, Effects: req.Effects, Until: until, Once: once}
}

// Approve stores that the region has an approval of a call, signed by req.Approver. The next attempt of the call uses
// it.
func (m *Manager) Approve(req *Request, until time.Time, once bool) error {
	req.Until = until
	req.Once = once
	req.Ending = false
	if err := homefile.WriteJSON(m.WaitingPath(req.ID), req, true); err != nil {
		return err
	}

	m.store.Log(&store.LogLine{
		ID:         req.ID,
		Awaits:     req.Call,
		Approval:   req.Call,
		Approver:   req.Approver,
		ApprovedBy: m.settings.Config.Person,
	})
	return nil
}

// Refuse denies a waiting call, or ends its approval. If the agent repeats the call, it waits again.
//
// It tells the region even if the file has no approval, because an agent can edit the file. But only for a known
// approval is it an error that the region does not answer. The hook then no longer uses the approval, and ends it at
// the next attempt of the call.
func (m *Manager) Refuse(ctx context.Context, req *Request) error {
	if !req.Ending {
		m.store.Log(&store.LogLine{ID: req.ID, Awaits: req.Call, Decision: effect.Deny})
	}

	err := m.endApproval(ctx, req.AgentID, m.CallID(req))
	if err == nil || !req.Approved() {
		return m.DropRequest(req)
	}

	req.Ending = true
	writeErr := homefile.WriteJSON(m.WaitingPath(req.ID), req, true)
	const advice = "the approval has not ended in the region: " +
		"see `bizra status`, then repeat `bizra approve %s --deny` (%w)"
	return errors.Join(fmt.Errorf(advice, req.ID, err), writeErr)
}

// endApproval ends the approval of a call in the region. The agent's key signs, so no passphrase is needed.
func (m *Manager) endApproval(ctx context.Context, agentID, call string) error {
	if !filepath.IsLocal(agentID) || filepath.Base(agentID) != agentID { // it may be from a file, and names a key file
		return fmt.Errorf("%.40q is not an agent of this machine", agentID)
	}

	key, err := m.settings.Key(agentID)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, regionTimeout)
	defer cancel()

	region := m.outbox.Connect()
	defer region.Close()

	receipt, err := region.EndApproval(ctx, agentID, call, client.Sender{Key: key, AgentID: agentID})
	if err != nil {
		return err
	}
	return receipt.Err()
}

// HoldRequest stores a request until a person decides. It leaves one that is stored already, which a person may just
// have approved.
func (m *Manager) HoldRequest(req *Request) error {
	path := m.WaitingPath(req.ID)
	if !homefile.Missing(path) {
		return nil
	}
	if err := m.forgetOld(m.WaitingCalls()); err != nil {
		return err
	}
	return homefile.WriteJSON(path, req, false)
}

// DropRequest deletes a request, if it is stored.
func (m *Manager) DropRequest(req *Request) error {
	return durable.RemoveIfExists(m.WaitingPath(req.ID))
}

// IsFor reports whether a waiting call is the same as a new one in a CLI session.
func (m *Manager) IsFor(waiting, req *Request, session string) bool {
	if waiting.Call == req.Call {
		return true
	}
	if waiting.InSession != m.settings.Keyed("in-session", waiting.Call+session) {
		return false
	}

	// Within one session, two integrations may have different names for the agent.
	renamed := *req
	renamed.AgentID = waiting.AgentID
	return m.CallID(&renamed) == waiting.Call
}

// Signed returns the newest approval of a call as the region has it.
func (m *Manager) Signed(ctx context.Context, request *Request) (_ client.Approval, found bool) {
	ctx, cancel := context.WithTimeout(ctx, StandingTimeout)
	defer cancel()
	region := m.outbox.Connect()
	defer region.Close()

	list, err := region.Approvals(ctx, request.AgentID)
	if err != nil {
		return client.Approval{}, false
	}
	for _, signed := range slices.Backward(list.Approvals) {
		if signed.Call == request.Call {
			return signed, true
		}
	}
	return client.Approval{}, false
}
