package approval

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A local copy lets the user read the unmasked arguments of a request. It grants nothing. An agent may have edited it,
// so it is verified against the call ID.

// PendingMax is the maximum number of local copies in a home. The oldest one is evicted, and is written again when its
// call is retried.
const PendingMax = 256

const dirWaiting = "waiting"

var (
	// ErrNotPending means that this machine has no local copy with that ID.
	ErrNotPending = errors.New("no pending approval")
	// ErrChanged indicates a copy that does not match its ID. A person would read one call and approve another.
	ErrChanged = errors.New("was modified after it was denied: do not approve it")
)

// PendingPath returns the path of a request's copy.
func (m *Manager) PendingPath(id string) string {
	return m.settings.Path(dirWaiting, wire.ShortID(id)+".json")
}

// SaveCopy stores the local copy of a request, unless a current one exists. A container stores none, because nobody
// approves calls there.
func (m *Manager) SaveCopy(req *Request) error {
	path := m.PendingPath(req.ID)
	if m.settings.IsStandalone() || (!homefile.IsMissing(path) && !m.hasStaleCopy(req)) {
		return nil
	}

	if len(m.settings.Glob(dirWaiting, "*.json")) >= PendingMax {
		m.pruneCopies(PendingMax - 1)
	}

	req.OriginsDigest = m.digestOrigins(req)
	return homefile.WriteJSON(path, req, false)
}

// hasStaleCopy reports whether the region now receives the input in another form than the stored copy says, as after a
// change of settings. An approval of that copy would not match the call. It is always false if the input is private
// now.
func (m *Manager) hasStaleCopy(req *Request) bool {
	if !req.Sent.Attached {
		return false
	}

	kept, err := m.PendingCall(req.Call)
	return err == nil && kept.Sent != req.Sent
}

// digestOrigins returns the keyed digest that ties a request's Origins to its call ID.
func (m *Manager) digestOrigins(req *Request) string {
	return m.settings.KeyedDigest("origins", req.Call+req.Origins)
}

// DeleteCopy deletes the copy of a request, if there is one.
func (m *Manager) DeleteCopy(req *Request) error { return m.DeleteCopyByID(req.ID) }

// DeleteCopyByID is [Manager.DeleteCopy] for a [Request.ID].
func (m *Manager) DeleteCopyByID(id string) error {
	return durable.RemoveIfExists(m.PendingPath(filepath.Base(id)))
}

// DeleteExpiredCopies deletes expired copies, which may contain secrets or the text of a memory. It ignores errors.
func (m *Manager) DeleteExpiredCopies() { m.pruneCopies(PendingMax) }

// pruneCopies deletes the expired copies, and the oldest ones until at most keep remain.
func (m *Manager) pruneCopies(keep int) {
	all := m.readRawCopies()
	for i, req := range all {
		if len(all)-i > keep || time.Now().After(req.ExpiresAt) {
			_ = m.DeleteCopy(req) // the next pruning tries again
		}
	}
}

// readRawCopies returns all local copies, oldest first, without checking them against their IDs.
func (m *Manager) readRawCopies() (all []*Request) {
	for _, path := range m.settings.Glob(dirWaiting, "*.json") {
		req := &Request{}
		_, _ = homefile.ReadIfWhole(path, req) // a damaged file counts as expired
		req.ID = strings.TrimSuffix(filepath.Base(path), ".json")
		all = append(all, req)
	}

	slices.SortStableFunc(all, func(a, b *Request) int { return strings.Compare(a.At, b.At) })
	return all
}

// PendingCall returns the verified local copy of a request, by its short or full call ID. The request may have been
// decided since. The error matches [ErrNotPending] or [ErrChanged].
func (m *Manager) PendingCall(id string) (*Request, error) {
	missing := fmt.Errorf("%w with ID %.70q", ErrNotPending, id)
	if len(id) < wire.ShortIDDigits || strings.Trim(id, "0123456789abcdef") != "" {
		return nil, missing
	}

	req := &Request{}
	if found, err := homefile.ReadIfWhole(m.PendingPath(id), req); !found || err != nil {
		return nil, errors.Join(missing, err)
	}
	if err := m.verifyCopy(req, id); err != nil {
		return nil, err
	}
	return req, nil
}

// PendingCalls returns the local copies that match their IDs, oldest first.
func (m *Manager) PendingCalls() []*Request {
	return slices.DeleteFunc(m.readRawCopies(), func(req *Request) bool { return m.verifyCopy(req, req.ID) != nil })
}

// verifyCopy recomputes the call ID of a request that was read from a file, and returns [ErrChanged] unless it starts
// with id. It also fills in the request's derived fields.
func (m *Manager) verifyCopy(req *Request, id string) error {
	input, err := pci.Parse(req.Text, pci.Limits{BytesMax: redact.InputBytesMax, DepthMax: redact.InputDepthMax})
	req.Input = input
	req.AgentID = settings.AgentIDOnMachine(req.AgentID, m.settings.Config.Name)

	m.Identify(req)
	if err != nil || !strings.HasPrefix(req.Call, id) {
		return fmt.Errorf("call %s %w, and find out who modified %s",
			wire.ShortID(id), ErrChanged, m.PendingPath(id))
	}

	// The call ID does not cover these fields, so an agent could have forged them. Recompute or authenticate each.
	rule := m.ruleFor(req)
	req.RealProject = settings.RealProject(req.Dir)
	req.Rule = rule.Name
	req.Message = rule.Message
	if req.OriginsDigest != m.digestOrigins(req) {
		req.Origins = ""
	}
	return nil
}

// ruleFor returns an active rule that requires approval for a request's tool and effects, preferably the one that the
// request names. Otherwise it returns the built-in rule that the request names, or the zero value.
func (m *Manager) ruleFor(req *Request) (found effect.Rule) {
	if req.Repeat {
		return fate.RepeatRule()
	}

	policy, _ := m.settings.PolicyOrDefault()
	rules := policy.Rules
	if policy.Floor != nil {
		rules = slices.Concat(rules, policy.Floor.Rules)
	}
	if policy.Person != nil {
		rules = slices.Concat(rules, policy.Person.Rules)
	}

	call := effect.Call{Tool: req.Tool, Effects: req.Effects}
	if req.Tool == toolMemory {
		call.Tool = effect.MemoryTool
	}
	for _, i := range effect.Decide(rules, call).Asking {
		if found.Name == "" || rules[i].Name == req.Rule {
			found = rules[i]
		}
	}

	// A rule also holds an MCP tool under its bare name, and so does a limit, which cannot count that call.
	for _, call.Tool = range mcpname.Parse(req.Tool).Bare {
		for _, i := range effect.Decide(rules, call).Applied {
			if rules[i].Name == req.Rule {
				found = rules[i]
			}
		}
	}

	switch {
	case found.Name != "":
		return found
	case req.Rule == fate.BreakerRuleName:
		return fate.BreakerRule()
	case req.Rule == fate.SNRRuleName:
		return fate.SNRRule()
	default:
		return effect.Rule{}
	}
}

// LogDecision writes to this machine's log that a request was approved or rejected in the region. approver is the
// agent_id that signed, or "" for a withdrawal. person is the region's name for the approver, if that is known. It
// deletes the local copy of a rejected request.
func (m *Manager) LogDecision(req *Request, approver, person string, approved bool) {
	line := &store.LogLine{ID: m.Note(req).Record, Awaits: req.Call, Approver: approver}
	line.ApprovedBy = cmp.Or(person, m.localPerson(approver))
	if approved {
		line.Approval = req.Call
	} else {
		line.Decision = effect.Deny
		_ = m.DeleteCopy(req) // it expires in any case
	}

	if line.ID != "" {
		m.store.Log(line)
	}
}

// localPerson returns the name of this machine's user if approver is the agent_id of their approver key. Otherwise it
// returns "", because operators on other machines can approve this machine's calls too.
func (m *Manager) localPerson(approver string) string {
	key, found, _ := homedir.Dir(m.settings.Dir).Approver() // without the key, the log has only the agent_id
	if found && (approver == outcome.OperatorID(key) || approver == grant.ApproverID(key)) {
		return m.settings.Config.Person
	}
	return ""
}
