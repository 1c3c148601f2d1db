package govern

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
)

const (
	waitingMax  = 100            // calls; the oldest one is dropped to make room
	waitingFor  = 24 * time.Hour // then a call is dropped
	readableMax = 64 << 10       // bytes of input that a person can be expected to read
	spendWithin = 10 * time.Second
)

// ErrNotWaiting indicates an id without a waiting call.
var ErrNotWaiting = errors.New("no call waits for an approval")

// ApprovalRequest is a call that needs a person's approval before it runs.
type ApprovalRequest struct {
	ID      string          `json:"id"`   // id of the first attempt in the log
	Call    string          `json:"call"` // call id, which the approver signs; see [Governor.Check]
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

	RealProject string `json:"real_project,omitempty"` // where Folder's project is now, without links; a standing approval is for that

	Until    time.Time `json:"until,omitzero"` // end of the approval; zero without one
	Once     bool      `json:"once,omitempty"`
	Approver string    `json:"approver,omitempty"` // agent_id of the signer
	Ending   bool      `json:"ending,omitempty"`   // a person ended the approval, but the region has not accepted that yet
}

// Digest returns a digest of everything that is known about the call. Forms send it back, so that a decision applies
// only to what the person saw. The ID is too short for that: an agent can give it to another call.
func (w *ApprovalRequest) Digest() string { return fmt.Sprintf("%x", sha256.Sum256(marshal(w))) }

// Approved reports whether the call has a valid approval.
func (w *ApprovalRequest) Approved() bool { return time.Now().Before(w.Until) }

// Ends returns when the approval expires. Without an approval, it returns when the call is dropped.
func (w *ApprovalRequest) Ends() time.Time {
	if w.Approved() {
		return w.Until
	}
	at, err := time.Parse(timeForm, w.At)
	if err != nil {
		return time.Time{}
	}
	return at.Add(waitingFor)
}

// Command returns the call in one line, without secrets.
func (w *ApprovalRequest) Command() string {
	return commandOf(w.Tool, w.Folder, argumentsOf(w.Input))
}

// Masked returns the call without the secrets in its input. Use it for output that an agent may read.
func (w *ApprovalRequest) Masked() *ApprovalRequest {
	masked := *w
	masked.Input, masked.Text = pci.Value{}, loggedInput(argumentsOf(w.Input))
	return &masked
}

// Arguments returns the whole input as named values, even if it is not an object.
func (w *ApprovalRequest) Arguments() []pci.Member {
	if w.Input.Kind() != pci.ObjectKind {
		return []pci.Member{{Name: "input", Value: w.Input}}
	}
	return w.Input.Members()
}

// callID returns a digest of the agent, place, tool with its version, input and effects of a call. It ignores the
// description of a shell command, because agents word it differently each time. It also ignores the machine's name,
// which may change while the call waits.
func (g *Governor) callID(w *ApprovalRequest) string {
	if call := g.memoryCall(w); call != "" {
		return call
	}

	members := map[string]pci.Value{}
	for _, m := range w.Arguments() {
		members[m.Name] = m.Value
	}

	if slices.Contains([]string{"bash", "powershell", "shell", "run_shell_command"}, strings.ToLower(w.Tool)) { // for other tools, it is an argument
		delete(members, "description")
	}

	_, agent, _ := strings.Cut(w.AgentID, ".")
	return g.keyed("call", string(marshal([]any{agent, w.Project, w.Folder, w.Tool, w.ToolVersion, int(w.Input.Kind()), members, w.Effects}))) // members are sorted
}

// Check returns an error if the call does not match its id. An agent could edit the file of a waiting call, so that a
// person reads one command and approves another.
func (g *Governor) Check(w *ApprovalRequest) error {
	if g.callID(w) != w.Call {
		return fmt.Errorf("the call %s was changed since it was denied: do not approve it, and find out who changed %s",
			w.ID, g.waitingPath(w.ID))
	}
	return nil
}

func (g *Governor) waitingPath(id string) string { return g.path(dirWaiting, id+".json") }

func (g *Governor) newRequest(c *Call, j *Judgment, r *LogLine) *ApprovalRequest {
	w := &ApprovalRequest{
		ID:          r.ID,
		At:          r.At,
		AgentID:     g.AgentID(c.Agent),
		Project:     r.Project,
		Folder:      r.Folder,
		Tool:        c.Tool,
		Input:       c.Input,
		Text:        c.Input.AppendCanonical(nil),
		Effects:     j.Effects,
		Rule:        j.Rule,
		Message:     j.Message,
		ToolVersion: c.toolVersion(),
	}

	w.Call = g.callID(w)
	w.InSession = g.keyed("in-session", w.Call+c.Session)
	return w
}

// hasApproval reports whether the files say that a person has signed an approval of a call.
func (g *Governor) hasApproval(c *Call, j *Judgment, r *LogLine) bool {
	mine := g.newRequest(c, j, r)
	return slices.ContainsFunc(g.WaitingCalls(), func(w *ApprovalRequest) bool {
		return w.Approved() && g.isFor(w, mine, c.Session)
	})
}

// use notes that the region has accepted a call, in a session of its own, under an approval.
func (n *runningCall) use(approval, session string, w ApprovalRequest) {
	if n.Gist == "" {
		w.Text = nil
	}
	n.Session = session
	n.Data.Approval = approval
	n.approved = w.Call
	n.Request = &w
}

// hold stores a call until a person approves it. If the same call waits already or is approved, hold returns that one.
func (g *Governor) hold(c *Call, j *Judgment, r *LogLine) (*ApprovalRequest, error) {
	w := g.newRequest(c, j, r)
	all := g.WaitingCalls()
	var same *ApprovalRequest
	for _, other := range all { // equal calls that were made at the same moment have a file each
		if g.isFor(other, w, c.Session) && !other.over() && (same == nil || other.Approved()) {
			same = other
		}
	}

	if same != nil {
		return same, nil
	}
	return w, errors.Join(g.forgetOld(all), writeJSON(g.waitingPath(w.ID), w, false))
}

// over reports whether the call has waited too long, or its approval has expired.
func (w *ApprovalRequest) over() bool {
	return !w.Approved() && (!w.Until.IsZero() || time.Now().After(w.Ends()))
}

// forgetOld deletes the calls that are over, and the oldest ones if there are too many.
func (g *Governor) forgetOld(all []*ApprovalRequest) error {
	for i, w := range all {
		if w.over() || !w.Approved() && len(all)-i >= waitingMax {
			if err := durable.RemoveIfExists(g.waitingPath(w.ID)); err != nil {
				return err
			}
		}
	}
	return nil
}

// WaitingCall returns a waiting call by its id. Every error matches [ErrNotWaiting].
func (g *Governor) WaitingCall(id string) (*ApprovalRequest, error) {
	if strings.Trim(id, logIDDigits) != "" || id == "" {
		return nil, fmt.Errorf("%w under the id %.40q", ErrNotWaiting, id)
	}

	var w ApprovalRequest
	found, err := readIfWhole(g.waitingPath(id), &w)
	if err == nil && !found {
		return nil, fmt.Errorf("%w under the id %q", ErrNotWaiting, id)
	}
	if err == nil && len(w.Text) > 0 {
		w.Input, err = pci.Parse(w.Text, pci.Limits{BytesMax: readableMax, DepthMax: inputDepthMax})
	}
	if err != nil { // a file that an agent wrote must not block other calls
		return nil, fmt.Errorf("%w under the id %q: %w", ErrNotWaiting, id, err)
	}

	w.ID, w.AgentID, w.Rule, w.Message = id, renamed(w.AgentID, g.Config.Name), "", ""
	w.RealProject = realProject(w.Folder)
	p, _ := g.policyOrDefault()
	if p.signed != nil && effect.Decide(p.signed.Rules, w.Effects).Verdict.Stricter(effect.Decide(p.Rules, w.Effects).Verdict) {
		p = p.signed
	}
	if v := effect.Decide(p.Rules, w.Effects); v.Rule >= 0 {
		w.Rule, w.Message = p.Rules[v.Rule].Name, p.Rules[v.Rule].Message
	}
	return &w, nil
}

// WaitingCalls returns all waiting calls, oldest first.
func (g *Governor) WaitingCalls() []*ApprovalRequest {
	all := []*ApprovalRequest{}
	for _, f := range g.glob(dirWaiting, "*.json") {
		if w, err := g.WaitingCall(strings.TrimSuffix(filepath.Base(f), ".json")); err == nil { // otherwise it was deleted meanwhile, or is damaged
			all = append(all, w)
		}
	}
	slices.SortStableFunc(all, func(a, b *ApprovalRequest) int { return strings.Compare(a.At, b.At) })
	return all
}

// Grant returns the approval for an approver to sign.
func (w *ApprovalRequest) Grant(until time.Time, once bool) client.Grant {
	return client.Grant{AgentID: w.AgentID, Call: w.Call, Effects: w.Effects, Until: until, Once: once}
}

// Approve stores that the region has an approval of a call, signed by w.Approver. The next attempt of the call uses it.
func (g *Governor) Approve(w *ApprovalRequest, until time.Time, once bool) error {
	w.Until = until
	w.Once = once
	w.Ending = false
	if err := writeJSON(g.waitingPath(w.ID), w, true); err != nil {
		return err
	}
	g.log(&LogLine{ID: w.ID, Awaits: w.Call, Approval: w.Call, Approver: w.Approver, ApprovedBy: g.Config.Person})
	return nil
}

// Refuse denies a waiting call, or ends its approval. If the agent repeats the call, it waits again.
//
// It tells the region even if the file has no approval, because an agent can edit the file. But only for a known
// approval is it an error that the region does not answer. The hook then no longer uses the approval, and ends it at
// the next attempt of the call.
func (g *Governor) Refuse(ctx context.Context, w *ApprovalRequest) error {
	if !w.Ending {
		g.log(&LogLine{ID: w.ID, Awaits: w.Call, Decision: effect.Deny})
	}
	if err := g.endApproval(ctx, w.AgentID, g.callID(w)); err != nil && w.Approved() {
		w.Ending = true
		return errors.Join(fmt.Errorf("the approval has not ended in the region: see `bizra status`, then repeat `bizra approve %s --deny` (%w)", w.ID, err),
			writeJSON(g.waitingPath(w.ID), w, true))
	}
	return durable.RemoveIfExists(g.waitingPath(w.ID))
}

// endApproval ends the approval of a call in the region. The agent's key signs, so no passphrase is needed.
func (g *Governor) endApproval(ctx context.Context, agentID, call string) error {
	if !filepath.IsLocal(agentID) || filepath.Base(agentID) != agentID { // it may be from a file, and names a key file
		return fmt.Errorf("%.40q is not an agent of this machine", agentID)
	}

	key, err := g.Key(agentID)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, spendWithin)
	defer cancel()

	region := g.newSubmitter(true).region
	defer region.Close()

	r, err := region.EndApproval(ctx, agentID, call, client.Sender{Key: key, AgentID: agentID})
	if err != nil {
		return err
	}
	return r.Err()
}

// spend uses a signed approval. It submits the transition to computing, and returns nil if the region
// confirms that a person signed it.
// The transition has its own session, so it does not wait for the outbox.
//
// Each attempt submits a new transition and trusts only its receipt, because an agent can write any file in the home.
// So if a hook is killed after the region's decision, the approval is lost.
func (g *Governor) spend(ctx context.Context, w *ApprovalRequest, n *runningCall, r *LogLine) error {
	if w.Ending {
		_ = g.Refuse(ctx, w) // after an error, the next attempt tries again
		return errors.New("has ended the approval since")
	}
	i, err := g.submitApproved(ctx, spendWithin, n, w.Call)
	if err != nil {
		return fmt.Errorf("the approval could not be used: %w", err)
	}
	r.Proofs = i.Proofs
	if len(i.Proofs) != 1 || i.Proofs[0].Name != pci.Success.String() {
		return errors.Join(fmt.Errorf("the region refused the approval: %s", i.Proofs[0].Message), durable.RemoveIfExists(g.waitingPath(w.ID)))
	}

	// That the region accepted the step says only that its own rules allow the call.
	receipt := i.Proofs[0]
	if receipt.approval != client.ApprovalSigned {
		unconfirmed := errors.New("the region did not confirm the approval")
		return errors.Join(unconfirmed, durable.RemoveIfExists(g.waitingPath(w.ID)))
	}

	w.Approver = receipt.approver // the file may name anybody
	n.use(w.Call, i.Session, *w)
	if w.Once {
		return durable.RemoveIfExists(g.waitingPath(w.ID))
	}
	return nil
}

// submitApproved submits the transition to computing of a call, with the id of an approval.
func (g *Governor) submitApproved(
	ctx context.Context, within time.Duration, n *runningCall, approval string,
) (*OutboxItem, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	data := n.Data
	data.Approval = approval
	i := g.unstoredItem(itemApproved, approvedPurpose(data.Meta["event"], n.Call), n.Agent, data.step())
	d := g.newSubmitter(true)
	defer d.region.Close()
	return i, d.submit(ctx, i)
}

// unstoredItem returns an item with one step in a new session. It is for submitting at once, past the outbox.
func (g *Governor) unstoredItem(kind, purpose, agentID string, step Step) *OutboxItem {
	return &OutboxItem{
		Kind:     kind,
		Agent:    agentID,
		Steps:    []Step{step},
		Session:  g.sessionPrefix(purpose) + newLogID(),
		unstored: true,
	}
}

func (g *Governor) sessionPrefix(purpose string) string {
	return "hook-" + g.id() + "-" + purpose + "-"
}

// Introduce registers an agent with the region, which refuses approvals for unknown agents. Usually an agent's first
// record does that, but the region may have begun a new ledger since.
func (g *Governor) Introduce(ctx context.Context, agentID string) error {
	d := g.newSubmitter(true)
	defer d.region.Close()
	if _, err := d.region.Agent(ctx, agentID); !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return d.submit(ctx, g.unstoredItem(itemStop, "agent", agentID, closing(nil)))
}
