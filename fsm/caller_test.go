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
	ReasonFateBelowMin = "fate-below-min"
	ReasonRuleDenies   = "fate-rule-denies"
)

const ViolationsToOpenBreaker = 29

var (
	ReadsFiles  = effect.Effect{Does: effect.Read, What: effect.Files, Where: effect.InProject}
	WritesFiles = effect.Effect{Does: effect.Write, What: effect.Files, Where: effect.InProject}
	SendsMoney  = effect.Effect{Does: effect.Send, What: effect.Money, Where: effect.Remote}

	CleanReputation = reputation.Clean().Reputation
	ReportedDenial  = map[string]any{"verdict": outcome.VerdictDenied} // data.meta
)

func DeclareRefundTool(d *federation.Document) {
	d.Constitution.Tools = effect.Declarations{
		"refund": {Does: "pays", Arguments: map[string]string{"preview": "dry_run"}},
	}
}

// RegisterAttendedAgent registers an agent whose clicks count.
func (r *Rig) RegisterAttendedAgent(id string) *fsmtest.Sender {
	r.T.Helper()
	data := RegisterData(id, HexKey("agent-"+id), "acme")
	data["attended"] = true
	r.SubmitExpect(pci.Success, r.OperatorProof(action.AgentRegister, data))
	return r.Fed.Agent(id, r.Now)
}

// AnalysisOf returns the analysis of an input with these effects.
func AnalysisOf(effects ...effect.Effect) *outcome.Analysis {
	return &outcome.Analysis{Guard: "test", Effects: effect.Normalize(effects)}
}

// ReadOnlyAnalysisOf returns the analysis of an input that certainly changes nothing.
func ReadOnlyAnalysisOf(effects ...effect.Effect) *outcome.Analysis {
	analysis := AnalysisOf(effects...)
	analysis.ReadOnly = true
	return analysis
}

// AnalysisWithAmount returns the analysis of an input whose argument "amount" has this value.
func AnalysisWithAmount(amount int64) *outcome.Analysis {
	return &outcome.Analysis{Amounts: []outcome.Amount{{Argument: "amount", Millionths: amount * effect.AmountUnit}}}
}

// someAnalyses returns an analysis of each kind, for generated workloads.
func someAnalyses() []*outcome.Analysis {
	return []*outcome.Analysis{
		nil, AnalysisOf(WritesFiles), AnalysisOf(DeletesHome), AnalysisOf(DiscardsEdits), AnalysisOf(effect.UnknownTool()), AnalysisWithAmount(5),
		{DryRun: true, Cleared: []string{"a"}, Held: []string{"b"}},
		{Gap: outcome.GapDirectories},
		{Gap: outcome.GapDisk},
		{ReadOnly: true},
		{Policy: "stale"},
	}
}

// WithActivePolicy returns a copy of an analysis that names the active policy, unless it names another.
func (r *Rig) WithActivePolicy(analysis *outcome.Analysis) *outcome.Analysis {
	if analysis == nil {
		return nil
	}

	named := *analysis
	named.Policy = cmp.Or(named.Policy, r.Machine.Policy().ID)
	return &named
}

// encodeWithAnalyses returns the command for a batch of proofs. It calls analyze for each one that names a tool.
func encodeWithAnalyses(r *Rig, envs []*pci.Envelope, analyze func() *outcome.Analysis) []byte {
	canonical := make([][]byte, len(envs))
	analyses := make([]*outcome.Analysis, len(envs))
	for i, env := range envs {
		canonical[i] = env.Canonical()
		if pci.ReadObject(env.Payload.Data).Has("tool") {
			analyses[i] = r.WithActivePolicy(analyze())
		}
	}
	return fsm.EncodeProofs(r.Now, canonical, analyses...)
}

// SubmitWithAnalysis submits a proof with the leader's analysis, which may be nil.
func (r *Rig) SubmitWithAnalysis(env *pci.Envelope, analysis *outcome.Analysis) fsm.Receipt {
	r.T.Helper()
	return r.Apply(fsm.EncodeProofs(r.Now, [][]byte{env.Canonical()}, r.WithActivePolicy(analysis))).Receipts[0]
}

// Caller makes tool calls in the session "s". Its first accepted call opens it.
type Caller struct {
	*Rig
	Agent *fsmtest.Sender
	Head  string
	SNR   float64 // that it claims
}

// NewCaller returns the unattended agent alice, in a region with [fsmtest.Rules] and the declared tool refund.
// When the test ends, a mirror replays the ledger.
func NewCaller(t *testing.T, change ...func(*federation.Document)) *Caller {
	t.Helper()
	change = slices.Insert(change, 0, fsmtest.Rules)
	r := New(t, fsmtest.New(1, 1, append(change, DeclareRefundTool)...))
	t.Cleanup(r.MustPassFsck)
	return &Caller{Rig: r, Agent: r.RegisterAgent("alice"), SNR: 1}
}

// CallProof signs a call of Bash without effects. fields has pairs of names and values; nil removes a field.
func (c *Caller) CallProof(fields ...any) *pci.Envelope {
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

	c.Agent.NowMillis = c.Now
	c.Agent.Follow(c.Fed.Document)
	return c.Agent.Sign(action.SessionTransition, data, cmp.Or(c.Head, c.Agent.Document), ClaimSNR(c.SNR))
}

// Call submits a call. Without an analysis, its input is private.
func (c *Caller) Call(analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.T.Helper()
	rec := c.SubmitWithAnalysis(c.CallProof(fields...), analysis)
	c.Head = cmp.Or(rec.Head, c.Head)
	return rec
}

// CallExpect submits a call, and wants a reason in its receipt.
func (c *Caller) CallExpect(reason string, analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.T.Helper()
	rec := c.Call(analysis, fields...)
	if rec.Reason != reason {
		c.T.Fatalf("a call with %.80v got %v %q, want the reason %q: %s", fields, rec.Code, rec.Reason, reason, rec.Message())
	}
	return rec
}

func (c *Caller) MustAllow(analysis *outcome.Analysis, fields ...any) fsm.Receipt {
	c.T.Helper()
	return c.CallExpect("", analysis, fields...)
}

// ReportDenials lowers the agent's reputation without relying on any gate.
func (c *Caller) ReportDenials(count int) {
	c.T.Helper()
	for range count {
		c.MustAllow(nil, "to", "suspended", "meta", ReportedDenial)
	}
}

// Approve lets the operator approve the call with the ID CallID(1) once, with the default input disclosed.
func (c *Caller) Approve(effects ...effect.Effect) fsm.Receipt {
	c.T.Helper()
	return c.ApproveTool("Bash", effects...)
}

func (c *Caller) ApproveTool(tool string, effects ...effect.Effect) fsm.Receipt {
	c.T.Helper()
	data := ApprovalData(c.Agent.AgentID, 1, c.Now+Minute, true)
	data["effects"] = EffectsData(effects)
	data["binding"] = fmt.Sprintf("%x", attachment.Binding(c.CallProof("tool", tool).Payload.Data))
	return c.Submit(c.OperatorProof(action.ApprovalGrant, data))[0]
}
