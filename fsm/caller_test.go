package fsm_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
)

const (
	fateDenies     = "fate-below-min"
	approvalNeeded = outcome.ReasonApprovalNeeded

	violationsToOpen = 29 // the default circuit breaker
)

var (
	readsFiles  = effect.Effect{Does: effect.Read, What: effect.Files, Where: effect.InProject}
	writesFiles = effect.Effect{Does: effect.Write, What: effect.Files, Where: effect.InProject}
	sendsMoney  = effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}

	cleanReputation = reputation.Clean().Reputation
	reportedDenial  = map[string]any{"verdict": outcome.VerdictDenied} // data.meta
)

func declaresRefund(d *federation.Document) {
	d.Constitution.Tools = effect.Declarations{
		"refund": {Does: "pays", Arguments: map[string]string{"preview": "dry_run"}},
	}
}

// attended registers an agent whose clicks count.
func (r *rig) attended(id string) *fsmtest.Sender {
	r.t.Helper()
	data := register(id, hexKey("agent-"+id), "acme")
	data["attended"] = true
	r.want(pci.Success, r.byOperator(action.AgentRegister, data))
	return r.fed.Agent(id, r.now)
}

// finds returns the analysis of an input with these effects.
func finds(effects ...effect.Effect) *outcome.Analysis {
	return &outcome.Analysis{Guard: "test", Effects: effect.Normalize(effects)}
}

// findsRead returns the analysis of an input that certainly changes nothing.
func findsRead(effects ...effect.Effect) *outcome.Analysis {
	analysis := finds(effects...)
	analysis.ReadOnly = true
	return analysis
}

// findsAmount returns the analysis of an input whose argument "amount" has this value.
func findsAmount(amount int64) *outcome.Analysis {
	return &outcome.Analysis{Amounts: []outcome.Amount{{Argument: "amount", Millionths: amount * effect.AmountUnit}}}
}

// someAnalyses returns an analysis of each kind, for generated workloads.
func someAnalyses() []*outcome.Analysis {
	return []*outcome.Analysis{
		nil, finds(writesFiles), finds(deletesHome), finds(discardsEdits), finds(effect.UnknownTool()), findsAmount(5),
		{DryRun: true, Cleared: []string{"a"}, Held: []string{"b"}},
		{Gap: outcome.GapDirectories},
		{Gap: outcome.GapDisk},
		{ReadOnly: true},
		{Policy: "stale"},
	}
}

// underPolicy returns a copy of an analysis that names the active policy, unless it names another.
func (r *rig) underPolicy(analysis *outcome.Analysis) *outcome.Analysis {
	if analysis == nil {
		return nil
	}

	named := *analysis
	named.Policy = cmp.Or(named.Policy, r.m.Policy().ID)
	return &named
}

// withAnalyses returns the command for a batch of proofs. It calls analyze for each one that names a tool.
func (r *rig) withAnalyses(envs []*pci.Envelope, analyze func() *outcome.Analysis) []byte {
	canonical := make([][]byte, len(envs))
	analyses := make([]*outcome.Analysis, len(envs))
	for i, env := range envs {
		canonical[i] = env.Canonical()
		if pci.ReadObject(env.Payload.Data).Has("tool") {
			analyses[i] = r.underPolicy(analyze())
		}
	}
	return fsm.EncodeProofs(r.now, canonical, analyses...)
}

// analyzed submits a proof with the leader's analysis, which may be nil.
func (r *rig) analyzed(env *pci.Envelope, analysis *outcome.Analysis) fsm.Receipt {
	r.t.Helper()
	return r.apply(fsm.EncodeProofs(r.now, [][]byte{env.Canonical()}, r.underPolicy(analysis))).Receipts[0]
}

// caller makes tool calls in the session "s". Its first accepted call opens it.
type caller struct {
	*rig
	agent *fsmtest.Sender
	head  string
	snr   float64 // that it claims
}

// newCaller returns the unattended agent alice, in a region with [fsmtest.Rules] and the declared tool refund.
// When the test ends, a mirror replays the ledger.
func newCaller(t *testing.T, change ...func(*federation.Document)) *caller {
	t.Helper()
	change = slices.Insert(change, 0, fsmtest.Rules)
	r := newRig(t, fsmtest.New(1, 1, append(change, declaresRefund)...))
	t.Cleanup(r.checked)
	return &caller{rig: r, agent: r.registered("alice"), snr: 1}
}

// sign signs a call of Bash without effects. fields has pairs of names and values; nil removes a field.
func (c *caller) sign(fields ...any) *pci.Envelope {
	data := map[string]any{"region": "a", "session": "s", "tool": "Bash", "input": "x"}
	for pair := range slices.Chunk(fields, 2) {
		name := fmt.Sprint(pair[0])
		switch value := pair[1].(type) {
		case nil:
			delete(data, name)
		case effect.Effect:
			data[name] = []any{value.Fields()}
		default:
			data[name] = value
		}
	}

	c.agent.NowMillis = c.now
	c.agent.Follow(c.fed.Document)
	return c.agent.Sign(action.SessionTransition, data, cmp.Or(c.head, c.agent.Document), snr(c.snr))
}

// call submits a call. Without an analysis, its input is private.
func (c *caller) call(analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.t.Helper()
	rec := c.analyzed(c.sign(fields...), analysis)
	c.head = cmp.Or(rec.Head, c.head)
	return rec
}

// gets submits a call, and wants a reason in its receipt.
func (c *caller) gets(reason string, analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.t.Helper()
	rec := c.call(analysis, fields...)
	if rec.Reason != reason {
		c.t.Fatalf("a call with %.80v got %v %q, want the reason %q: %s", fields, rec.Code, rec.Reason, reason, rec.Message())
	}
	return rec
}

func (c *caller) passes(analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.t.Helper()
	return c.gets("", analysis, fields...)
}

// reportDenials lowers the agent's reputation without relying on any gate.
func (c *caller) reportDenials(count int) {
	c.t.Helper()
	for range count {
		c.passes(nil, "to", "suspended", "meta", reportedDenial)
	}
}

// approve lets the operator approve the call with the ID callID(1) once, with the default input disclosed.
func (c *caller) approve(effects ...effect.Effect) fsm.Receipt {
	c.t.Helper()
	return c.approveTool("Bash", effects...)
}

func (c *caller) approveTool(tool string, effects ...effect.Effect) fsm.Receipt {
	c.t.Helper()
	data := approvalData(c.agent.AgentID, 1, c.now+minute, true)
	data["effects"] = asMembers(effects)
	data["binding"] = fmt.Sprintf("%x", attachment.Binding(c.sign("tool", tool).Payload.Data))
	return c.submit(c.byOperator(action.ApprovalGrant, data))[0]
}
