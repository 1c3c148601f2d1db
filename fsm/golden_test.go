package fsm_test

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"flag"
	"fmt"
	"hash"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/memory"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

var rewriteGolden = flag.Bool("rewrite-golden", false, "write testdata/*.golden anew; see docs/design/changing.md")

const (
	goldenCommands = 10_000
	goldenSeed     = 7369
)

// TestGoldenCommands applies two logs of 10,000 mixed commands, one for a region with a market and one without. The
// log, the receipts, the ledger and the state commitment must be the same on every processor. `make check-processors`
// runs it for two levels of amd64 and for arm64. The log is generated while it is applied, because a step names the
// head that it builds on. So the first line that differs shows where two processors diverge.
func TestGoldenCommands(t *testing.T) {
	wantCodes := []pci.Code{
		pci.RejectSchema, pci.RejectNonceReplay, pci.RejectTimestampStale, pci.RejectIhsanBelowMin,
		pci.RejectSNRBelowMin, pci.RejectPolicyMismatch, pci.RejectStateMismatch, pci.RejectRoleViolation,
		pci.RejectInvariantFailed,
		pci.RejectRateLimited, pci.RejectFateViolation, pci.RejectBudgetExceeded,
	}

	t.Run("commands", func(t *testing.T) {
		g := newGoldenLog(t, fsmtest.New(1, 3, fsmtest.Rules, fsmrig.DeclareRefundTool, fsmrig.WithMemoryRule(effect.Ask, "remote")))
		g.check(t, "testdata/commands.golden", wantCodes)

		// In the first tier, TestReplay_ReproducesState checks the same on shorter ledgers.
		if check.E2EEnabled() {
			features := map[string]int{}
			countFeatures(g.r, features)
			wantFeatures(t, features)
			g.r.MustPassFsck()
		}
	})
	t.Run("market", func(t *testing.T) {
		g := newGoldenLog(t, fsmtest.New(1, 3, fsmtest.Rules, fsmtest.Lenient, fsmtest.Market))
		g.market = true
		g.check(t, "testdata/market.golden", append(wantCodes, pci.RejectADLGiniExceeded, pci.RejectADLNegativeHolding, pci.RejectADLInvalidTx, pci.RejectADLDustAmount))
		epochs, err := g.r.View().Epochs(1<<40, fsm.PageMax)
		if err != nil || len(epochs) < 10 {
			t.Errorf("%d epochs: %v", len(epochs), err)
		}
	})

	t.Run("children", func(t *testing.T) {
		g := newGoldenLog(t, fsmtest.New(1, 3))
		c := fsmrig.Child{Child: fsmtest.NewChild("leaf", 13), Parent: g.r}
		g.submit(c.Register(g.operator, "a"), c.NextAnchorProof("a"), c.NextAnchorProof("b"))
		next, a := c.NextAdoption(fsmrig.RemoveRegion("m"))
		g.submit(c.AdoptProof("a", a), c.NextAnchorProof("c"))
		c.Federation = next
		for range 100 { // more than its share
			g.r.Now += 100
			g.submit(c.NextAnchorProof("a"))
		}

		g.submit(g.r.RemoveChildProof("leaf"))
		g.compare(t, "testdata/children.golden")
	})
}

// check generates the log, and compares the results with the file.
func (g *goldenLog) check(t *testing.T, file string, wantCodes []pci.Code) {
	for g.commands < goldenCommands {
		g.applyNextCommand()
	}

	if g.codes[pci.Success] < goldenCommands/3 {
		t.Errorf("%d proofs were accepted: the log does not test much", g.codes[pci.Success])
	}

	for _, c := range wantCodes {
		if g.codes[c] == 0 {
			t.Errorf("no proof met %v", c)
		}
	}

	for _, reason := range goldenRuleDecisions {
		if g.reasons[reason] == 0 {
			t.Errorf("no proof was refused as %s", reason)
		}
	}

	if g.approved == 0 {
		t.Error("no step used a signed approval")
	}
	if owners, err := g.r.View().Accounting().Spending("", 1); err != nil || len(owners) == 0 {
		t.Errorf("nothing was spent: %v", err)
	}
	g.compare(t, file)
}

func (g *goldenLog) compare(t *testing.T, file string) {
	got := g.summary()
	if *rewriteGolden {
		if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("this processor, or this program, computes\n%sand not\n%s"+
			"This breaks released ledgers, unless you changed the state version or the default rules. "+
			"Only then, run: go test ./fsm -run TestGoldenCommands -rewrite-golden", got, want)
	}
}

// goldenRuleDecisions are the reasons of the rules and of memories that the log must trigger.
var goldenRuleDecisions = []string{
	"fate-rule-denies", "fate-below-min", "approval-unknown", "approval-expired", "approval-spent",
	"budget-exceeded", "budget-tier-fixed", "no-running-call", "analysis-stale",
	"memory-exists", "memory-gone", "memory-scope-differs", "memory-of-another-owner",
}

// goldenLog makes the log from a seed and applies it.
type goldenLog struct {
	r            *fsmrig.Rig
	rng          *rand.Rand
	agents       []*fsmtest.Sender // two that flood, two that make mistakes, the others seldom do
	operator     *fsmtest.Sender
	market       bool                   // the region has one
	tips         map[string][]goldenTip // by session: heads that a proof was told of, stale ones among them
	opened       int
	mayBeInvalid bool // what is being made may be wrong
	names        int
	trades       int             // issues that were tried: licenses have lower numbers
	sent         []*pci.Envelope // some of them, to be sent again
	commands     int
	log          hash.Hash
	receipts     hash.Hash
	codes        map[pci.Code]int
	reasons      map[string]int
	approved     int      // steps by a signed approval
	memories     []string // ids
}

type goldenTip struct {
	head  string
	state session.State
}

func newGoldenLog(t *testing.T, fed *fsmtest.Federation) *goldenLog {
	g := &goldenLog{
		r:        fsmrig.NewAtVersion4(t, fed),
		rng:      rand.New(rand.NewPCG(goldenSeed, 0)),
		operator: fed.Operator("a", fsmrig.Start),
		tips:     map[string][]goldenTip{},
		log:      sha256.New(),
		receipts: sha256.New(),
		codes:    map[pci.Code]int{},
		reasons:  map[string]int{},
	}

	for range 12 {
		g.registerAgent()
	}
	return g
}

func (g *goldenLog) apply(data []byte) fsm.Result {
	g.commands++
	var size [8]byte
	binary.BigEndian.PutUint64(size[:], uint64(len(data)))
	g.log.Write(size[:])
	g.log.Write(data)
	return g.r.Apply(data)
}

func (g *goldenLog) submit(envs ...*pci.Envelope) {
	for _, e := range envs {
		if len(g.sent) < 500 {
			g.sent = append(g.sent, e)
		}
	}

	for _, rec := range g.apply(encodeWithAnalyses(g.r, envs, g.analysis)).Receipts {
		g.codes[rec.Code]++
		g.reasons[rec.Reason]++
		if rec.Ruling != nil && rec.Ruling.Approval == outcome.ApprovalSigned {
			g.approved++
		}
		if rec.Action == action.MemoryStore && rec.Code == pci.Success {
			g.memories = append(g.memories, fmt.Sprintf("%x", rec.Digest))
		}

		shown := rec.Public(0)
		shown.Message = "" // its wording may change
		if !rec.HasEntry {
			shown.Reason = "" // may also be a sentence
		}

		b, err := json.Marshal(shown)
		if err != nil {
			g.r.T.Fatal(err)
		}

		g.receipts.Write(b)
		if s, ok := session.ParseState(rec.State); ok && rec.Head != "" {
			tips := g.tips[rec.Session]
			g.tips[rec.Session] = append(tips[max(0, len(tips)-19):], goldenTip{rec.Head, s})
		}
	}
}

// analysis returns what the leader found in a call. Most calls are harmless.
func (g *goldenLog) analysis() *outcome.Analysis {
	if g.intN(4) > 0 {
		return fsmrig.AnalysisOf(fsmrig.RunsCode)
	}
	return pick(g, someAnalyses())
}

func (g *goldenLog) registerAgent() {
	g.names++
	a := g.r.Fed.Agent(fmt.Sprintf("agent-%d", g.names), g.r.Now)
	g.operator.NowMillis = g.r.Now
	data := fsmrig.RegisterData(a.AgentID, fsmrig.HexKey("agent-"+a.AgentID), "owner-of-"+a.AgentID)
	data["attended"] = g.names%2 == 0
	g.submit(g.operator.Sign(action.AgentRegister, data, ""))
	g.agents = append(g.agents, a)
}

func (g *goldenLog) intN(sides int) int { return g.rng.IntN(sides) }

func pick[T any](g *goldenLog, from []T) T { return from[g.intN(len(from))] }

// applyNextCommand makes one command.
func (g *goldenLog) applyNextCommand() {
	if g.intN(4) == 0 {
		g.r.Now += int64(g.intN(4000))
	}
	if g.market && g.intN(300) == 0 {
		g.r.Now += market.EpochMillis
	}

	switch g.intN(100) {
	case 0:
		g.apply(fsm.EncodeSeal())
	case 1:
		g.r.Now += int64(g.intN(400_000)) // nonces expire
		g.apply(fsm.EncodeSeal())
	case 2:
		g.submitOperatorAction()
	case 3, 4, 5, 6:
		var batch []*pci.Envelope
		for range 2 + g.intN(6) {
			batch = append(batch, g.agentProof())
		}
		g.submit(batch...)
	case 7, 8:
		g.submit(pick(g, g.sent))
	case 9:
		if g.intN(6) == 0 {
			g.flood()
		}
		g.submit(g.agentProof())
	case 10:
		a := pick(g, g.agents[:4])
		a.NowMillis = g.r.Now
		g.submit(overBudgetCalls(a, fmt.Sprint("loop", g.commands))...)
	case 11, 12, 13:
		g.submitMemoryAction()
	default:
		g.submit(g.agentProof())
	}
}

// submitMemoryAction stores, replaces or forgets a memory. Few agents use few texts and scopes, so that they collide.
func (g *goldenLog) submitMemoryAction() {
	a, text := pick(g, g.agents[4:6]), fmt.Sprint("note ", g.intN(60))
	a.NowMillis, g.operator.NowMillis = g.r.Now, g.r.Now
	s := memory.Store{Scope: pick(g, []string{"person", "project:p", "team:t"}), Text: fsmrig.AttachmentSum(text)}
	data := fsmrig.MemoryData(s.Scope, text)
	if recent := g.memories[max(0, len(g.memories)-3):]; len(recent) > 0 && g.intN(4) > 0 {
		s.Replaces = pick(g, recent)
		if g.intN(3) == 0 {
			g.submit(fsmrig.ForgetProof(pick(g, []*fsmtest.Sender{a, a, g.operator}), s.Replaces))
			return
		}
		data["replaces"] = s.Replaces
	}

	if memory.IsTeam(s.Scope) && g.intN(4) > 0 {
		teams := pick(g, [][]any{{"t"}, {"t"}, {"t", "u"}, {}})
		g.submit(g.operator.Sign(action.AgentTeams, fsmrig.RegionData("agent_id", a.AgentID, "teams", teams), ""))
		g.submit(g.operator.Sign("approval.grant", fsmrig.MemoryApprovalData(a.AgentID, s, g.r.Now+fsmrig.Minute), ""))
		data["approval"] = s.Call()
	}
	g.submit(a.Sign(action.MemoryStore, data, ""))
}

// submitOperatorAction makes an operator's action. Some of them are invalid.
func (g *goldenLog) submitOperatorAction() {
	g.operator.NowMillis = g.r.Now
	voter := map[string]any{
		"region": "a", "op": "add", "name": fmt.Sprintf("n%d", g.commands),
		"node": fmt.Sprintf("%x", fsmtest.Key(fmt.Sprintf("voter-%d", g.commands%9)).Public()),
	}
	switch g.intN(11) {
	case 10:
		g.submit(g.operator.Sign(action.AgentReset, fsmrig.RegionData("agent_id", pick(g, g.agents[:2]).AgentID), ""))
	case 9:
		const rule = `- {name: few, deny: {does: run, who: "team:t"}, above: {limit: 1, per: hour}, audit: %t}`
		g.submit(g.operator.Sign(action.RegionRules, g.r.RegionRulesData(fmt.Sprintf(rule, g.intN(2) == 0)), ""))
	case 0:
		g.registerAgent()
	case 1:
		if len(g.agents) > 8 {
			last := g.agents[len(g.agents)-1]
			g.submit(g.operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": last.AgentID, "reason": "it left"}, ""))
			last.NowMillis = g.r.Now
			g.submit(last.Sign("session.open", fsmrig.OpenData("s-of-the-revoked"), ""))
			g.agents = g.agents[:len(g.agents)-1]
		}
	case 2:
		g.submit(g.operator.Sign("region.voter", voter, ""))
	case 3:
		voter["op"] = "remove"
		delete(voter, "name")
		g.submit(g.operator.Sign("region.voter", voter, ""))
	case 4:
		a := pick(g, g.agents)
		a.NowMillis = g.r.Now
		g.submit(a.Sign("region.voter", voter, "")) // no operator
	case 5, 6, 7:
		g.submit(g.operator.Sign("approval.grant", map[string]any{
			"region": "a", "agent_id": pick(g, g.agents).AgentID, "call": g.callID(),
			"effects": fsmrig.EffectsData([]effect.Effect{fsmrig.DiscardsEdits}), "until": g.r.Now + int64(pick(g, []int{60_000, approvals.MillisMax})), "once": g.intN(2) == 0,
		}, ""))
	default:
		g.submit(g.operator.Register("a", pick(g, g.agents))) // known already
	}
}

// callID is the id of one of a few calls, so that some of them are approved.
func (g *goldenLog) callID() string { return strings.Repeat(fmt.Sprintf("%02x", g.intN(2)), 32) }

// addEffects gives a step into computing some effects. Some are denied, and some need an approval.
func (g *goldenLog) addEffects(d map[string]any) {
	switch g.intN(24) {
	case 0:
		d["effects"] = fsmrig.EffectsData([]effect.Effect{fsmrig.DeletesHome})
	case 1:
		d["effects"], d["approval"] = fsmrig.EffectsData([]effect.Effect{fsmrig.DiscardsEdits}), "prompt"
	case 2, 3, 4:
		d["effects"], d["approval"] = fsmrig.EffectsData([]effect.Effect{fsmrig.DiscardsEdits}), g.callID()
	case 5:
		d["effects"] = []any{}
	case 7:
		d["tool"] = "refund"
	case 6:
		d["effects"] = fsmrig.EffectsData([]effect.Effect{fsmrig.DiscardsEdits})
		d["request"] = map[string]any{"sha256": g.callID(), "length": 1, "entropy": 0.0}
	}
}

// flood makes an agent exceed its limit of denials in a minute. Its false prompt approvals then open its
// breaker, unless it is attended.
func (g *goldenLog) flood() {
	a := pick(g, g.agents[:2])
	a.NowMillis = g.r.Now
	var batch []*pci.Envelope
	for range 65 {
		batch = append(batch, a.Sign("session.open", fsmrig.OpenData("s-flood"), "", func(d *pci.Draft) { d.IhsanScore = 0.1 }))
	}

	prompts := fsmtest.Transition(fmt.Sprint("prompts", g.commands), "computing", "approval", "prompt", "region", "a")
	for range 40 {
		batch = append(batch, a.Sign("session.transition", prompts, a.Document))
	}
	g.submit(batch...)
	g.submit(overBudgetCalls(a, fmt.Sprint("loop", g.commands))...)
}

// agentProof makes one proof of an agent. Most are steps that can be accepted.
func (g *goldenLog) agentProof() *pci.Envelope {
	who := 2 + g.intN(len(g.agents)-2)
	a := g.agents[who]
	a.NowMillis = g.r.Now
	g.mayBeInvalid = who < 4 || g.intN(25) == 0
	change := g.fault()
	if g.market && g.intN(4) == 0 {
		return g.tradeProof(a, change)
	}
	if g.opened < 20 || g.intN(8) == 0 {
		return g.openProof(a, change)
	}

	id := fmt.Sprintf("s%d", max(0, g.opened-1-g.intN(40)))
	tips := g.tips[id]
	if len(tips) == 0 || tips[len(tips)-1].state == session.Terminated && g.intN(20) > 0 {
		return g.openProof(a, change)
	}

	at := tips[len(tips)-1]
	if g.intN(12) == 0 {
		at = pick(g, tips) // a stale one, or another branch
	}

	switch g.intN(20) {
	case 0:
		return a.Sign("session.branch", map[string]any{"session": id, "name": "b", "reason": "två vägar 二"}, at.head, change)
	case 1:
		for _, other := range tips {
			if other.state == at.state && other.head != at.head {
				return a.Sign("session.merge", map[string]any{"session": id, "heads": []any{at.head, other.head}}, at.head, change)
			}
		}
		fallthrough
	case 2:
		return a.Sign("session.rollback", map[string]any{"session": id, "ancestor": pick(g, tips).head, "reason": "undo"}, at.head, change)
	default:
		return a.Sign("session.transition", g.transitionData(id, at), at.head, change)
	}
}

// tradeProof is a step in the market, of an agent for its owner or of the operator for the treasury.
func (g *goldenLog) tradeProof(a *fsmtest.Sender, change func(*pci.Draft)) *pci.Envelope {
	price := int64(market.Credit)*int64(5+g.intN(10)) + int64(g.intN(1000))
	if g.mayBeInvalid || g.intN(12) == 0 {
		price = pick(g, []int64{market.Credit - 1, market.Credit, 40 * market.Credit, 400 * market.Credit})
	}

	license := g.intN(g.trades + 1)
	switch kind := g.intN(10); {
	case kind < 2:
		g.operator.NowMillis = g.r.Now
		return g.operator.Sign("market.pay", map[string]any{"region": "a", "to": "owner-of-" + a.AgentID, "amount_micro": 20 * price}, "")
	case kind < 6:
		g.trades++
		units := pick(g, []int{1, 2, 3, 4, 30}) // a few of the last sell the gpus out
		return a.Sign("market.issue", map[string]any{"region": "a", "resource": pick(g, []string{"cpu", "gpu"}), "quantity": units, "price_micro": price}, "", change)
	case kind < 7:
		return a.Sign("market.buy", map[string]any{"region": "a", "license": license, "quantity": 1 + g.intN(3), "limit_micro": 2 * price, "price_micro": price}, "", change)
	case kind < 8:
		return a.Sign("market.reassess", map[string]any{"region": "a", "license": license, "price_micro": price}, "", change)
	case kind < 9:
		return a.Sign("market.pay", map[string]any{"region": "a", "to": "owner-of-" + pick(g, g.agents).AgentID, "amount_micro": price}, "", change)
	default:
		return a.Sign("market.release", map[string]any{"region": "a", "license": license}, "", change)
	}
}

func (g *goldenLog) openProof(a *fsmtest.Sender, change func(*pci.Draft)) *pci.Envelope {
	var others []string
	for _, o := range g.agents {
		if o != a && g.intN(16) > 0 {
			others = append(others, o.AgentID)
		}
	}

	id := fmt.Sprintf("s%d", g.opened)
	if g.mayBeInvalid && g.intN(6) == 0 {
		id = fmt.Sprintf("s%d", g.intN(g.opened+1)) // there is one already
	} else {
		g.opened++
	}

	tier := pick(g, []string{"nano", "nano", "macro"})
	if g.intN(8) == 0 {
		return a.Sign("session.transition", fsmtest.Transition(id, "computing", "tier", tier, "region", "a"), a.Document, change)
	}

	data := fsmrig.OpenData(id, others...)
	data["tier"] = tier
	return a.Sign("session.open", data, "", change)
}

// fault returns a defect for a proof's envelope. Usually there is none.
func (g *goldenLog) fault() func(*pci.Draft) {
	score := func() float64 { return float64(g.intN(1001)) / 1000 }
	if !g.mayBeInvalid {
		return func(d *pci.Draft) { d.SNRScore = float64(95+len(d.AgentID)%5) / 100 }
	}

	switch g.intN(24) {
	case 0:
		s := score()
		return func(d *pci.Draft) { d.IhsanScore = s }
	case 1:
		s := score()
		return func(d *pci.Draft) { d.SNRScore = s }
	case 2:
		return func(d *pci.Draft) { d.PolicyHash = "" }
	case 3:
		return func(d *pci.Draft) { d.Nonce = [32]byte{7} }
	case 4:
		return func(d *pci.Draft) { d.Timestamp = d.Timestamp.Add(-121_000_000_000) }
	case 5:
		return func(d *pci.Draft) { d.Timestamp = d.Timestamp.Add(119_999_000_000); d.Urgency = "BATCH" }
	case 6, 7:
		return func(d *pci.Draft) { d.AgentID += "-else" }
	default:
		return func(d *pci.Draft) { d.SNRScore = float64(85+g.commands%16) / 100 }
	}
}

// transitionData makes a step with the fields that the governance layers read.
func (g *goldenLog) transitionData(id string, at goldenTip) map[string]any {
	next := "active"
	if ways := at.state.Successors(); len(ways) > 0 {
		// The last choices end the session or fail.
		way := ways[min(g.intN(2*len(ways)), g.intN(len(ways)))]
		if way == session.Failed && !g.mayBeInvalid && g.intN(10) > 0 {
			way = ways[0]
		}
		next = way.String()
	}

	if g.mayBeInvalid && g.intN(12) == 0 {
		next = pick(g, targetStates)
	}

	if g.intN(2) == 0 {
		next = "computing"
	}

	d := fsmtest.Transition(id, next)
	d["input"] = map[string]any{"text": g.text(), "n": g.intN(1 << 20), "share": float64(g.intN(1<<20)) / (1 << 18)}
	d["meta"] = map[string]any{"description": g.text()}
	if g.intN(2) == 0 {
		d["observation"] = float64(g.intN(1<<16)) / (1 << 16)
	}
	if at.state == session.Computing && next == "computing" && g.intN(4) > 0 {
		d["previous"] = pick(g, []string{"done", "done", "failed"})
	}

	if g.commands%3 == 0 {
		d["spent"] = map[string]any{"tokens": g.commands, "cost": int64(g.commands) << 39} // the cost reaches its limit
	}
	if g.market && g.intN(3) == 0 {
		d["resource"] = map[string]any{"type": pick(g, []string{"cpu", "gpu"}), "quantity": 1 + g.intN(2)}
	}
	if next == "computing" {
		g.addEffects(d)
	}
	if !g.mayBeInvalid {
		return d
	}

	switch g.intN(16) {
	case 0:
		delete(d, "effects")
	case 1:
		d["meta"] = fsmrig.ReportedDenial
	case 2:
		d["previous"] = "done"
	case 3:
		d["tier"] = "mega"
	case 4:
		d["observation"] = 1.5
	case 5:
		d["resource"] = map[string]any{"type": "gpu", "quantity": 1}
	case 6:
		d["type"], d["reason"] = "recovery", "again"
	case 7:
		fsmrig.Without(d, "input", "meta", "observation")
	}

	return d
}

func (g *goldenLog) text() string {
	letters := []rune("abcdefghijklmnop äöß ñ 語 🜁 \"\\\n")
	b := make([]rune, g.intN(120))
	for i := range b {
		b[i] = letters[min(g.intN(len(letters)), g.intN(len(letters)))]
	}
	return string(b)
}

// summary is the content of the golden file.
func (g *goldenLog) summary() string {
	state, err := g.r.Machine.StateRoot()
	if err != nil {
		g.r.T.Fatal(err)
	}

	root, err := g.r.View().Ledger().Root(g.r.Size())
	if err != nil {
		g.r.T.Fatal(err)
	}

	var b strings.Builder
	fmt.Fprintf(&b, "state version %d\ncommands %d, sha256 %x\nreceipts sha256 %x\n",
		g.r.View().StateVersion(), g.commands, g.log.Sum(nil), g.receipts.Sum(nil))
	var codes []pci.Code
	for c := range g.codes {
		codes = append(codes, c)
	}

	slices.Sort(codes)
	for _, c := range codes {
		fmt.Fprintf(&b, "  %d %v\n", g.codes[c], c)
	}

	fmt.Fprintf(&b, "ledger of %d entries, root %x\nstate %x\n", g.r.Size(), root[:], state)
	return b.String()
}
