package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/protocol/outcome"
)

// TestApply_NoProofStopsMachine sends proofs of every action with any values that a sender can choose: strings and
// numbers at their limits, heads of other sessions, missing fields. An error of Apply would stop every replica, and
// stop it again after each start. The test fails for a new action until [proofGenerator.data] draws its data.
func TestApply_NoProofStopsMachine(t *testing.T) {
	feds := []*fsmtest.Federation{
		fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.Market, fsmtest.Lenient),
		fsmtest.New(1, 1, fsmtest.Rules, fsmtest.OpenRegistration, fsmtest.Lenient), fsmtest.New(1, 1, fsmtest.DefaultRules),
	}
	known := knownActions()
	accepted := map[string]int{}
	recorded := map[string]int{}
	rapid.Check(t, func(rt *rapid.T) {
		fed := rapid.SampledFrom(feds).Draw(rt, "federation")
		r := fsmrig.New(t, fed)
		h := &fsmrig.AccessRig{Rig: r}
		h.InviteAndJoin(grant.Workstation, "workstation")
		h.MustAccept(h.InviteProof(fsmrig.PodsInvitation(grant.Agent)), h.JoinProof("pods", grant.Agent, "pod"))
		r.Now += grant.RenewAfterMillis

		g := &proofGenerator{
			rt: rt,
			r:  r,
			heads: []fsm.Receipt{
				{Details: outcome.Details{Session: "s"}},
				{Details: outcome.Details{Session: "t", Head: strings.Repeat("ab", 32)}},
			},
		}

		g.senders = []*fsmtest.Sender{
			r.RegisterOwnedAgent("alice", "acme", false), r.RegisterOwnedAgent("boss", "acme", true),
			r.RegisterOwnedAgent("bob", strings.Repeat("\"", 256), false),
			fed.Agent("stranger", r.Now), fed.Operator("a", r.Now),
		}
		if fed == feds[0] {
			giveGPULicense(r, "alice", "acme", 8)
		}

		g.child = r.RegisterChild("leaf", rapid.IntRange(1, 2).Draw(rt, "regions of the child"))
		for _, actionName := range g.actions(known) {
			r.Now += rapid.SampledFrom([]int64{0, 0, 0, 0, 1, 1000, fsmrig.Minute, fsmrig.Hour, fsmrig.Day}).Draw(rt, "later")
			env := g.proof(actionName)
			if env == nil {
				continue
			}

			analysis := g.analysis(env)
			var first fsm.Receipt
			for i := range 2 { // the second time its entry is read again
				r.Index++
				results, err := r.Machine.Apply([]fsm.Command{
					{Index: r.Index, Term: 1, Data: fsm.EncodeProofs(r.Now, [][]byte{env.Canonical()}, analysis)},
				})
				if err != nil {
					rt.Fatalf("time %d: %v\n%s", i+1, err, env.Canonical())
				}

				rec := results[0].Receipts[0]
				if i == 1 && (rec.HasEntry != first.HasEntry || rec.Index != first.Index || rec.Repeated != first.HasEntry) {
					rt.Fatalf("sent again: %+v, was %+v", rec, first)
				}
				first = rec
			}

			if first.Accepted() {
				accepted[env.Payload.Action]++
			}
			if first.HasEntry {
				recorded[actionName]++
			}
			if first.Accepted() && actionName == action.MemoryStore {
				g.memories = append(g.memories, fmt.Sprintf("%x", first.Digest))
			}
			if first.Head != "" {
				g.heads = append(g.heads, first)
			}
		}

		r.SealAndCertify()
		if rapid.IntRange(0, 4).Draw(rt, "execute again") > 0 {
			return
		}
		if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, fsmrig.NoProgress); err != nil {
			rt.Fatal(err)
		}
	})

	t.Logf("entries: %v", recorded)
	for _, actionName := range known {
		if recorded[actionName] == 0 {
			t.Errorf("no %s got an entry: draw data that passes the first gates", actionName)
		}
	}
	if len(accepted) < 15 || accepted["session.transition"] < 15 {
		t.Errorf("too few proofs were accepted for the test to say much: %v", accepted)
	}
}

// proofGenerator draws the values that a sender can choose.
type proofGenerator struct {
	rt       *rapid.T
	r        *fsmrig.Rig
	senders  []*fsmtest.Sender
	child    fsmrig.Child
	memories []string      // ids
	heads    []fsm.Receipt // that made nodes of sessions
	base     fsm.Receipt   // where the proof under way builds on
}

func (g *proofGenerator) proof(action string) *pci.Envelope {
	s := g.sender(action)
	g.base = g.head()
	data := g.data(action)
	if rapid.IntRange(0, 15).Draw(g.rt, "spoil") == 0 && len(data) > 0 {
		name := rapid.SampledFrom(slices.Sorted(maps.Keys(data))).Draw(g.rt, "spoiled")
		data[name] = g.malformedValue()
	}

	if action == "session.transition" && data["session"] != g.base.Session {
		data["region"] = "a"
	}

	v, err := pci.FromGo(data)
	if err != nil || len(v.AppendCanonical(nil)) > pci.EnvelopeBytesMax-2<<10 {
		return nil
	}

	head := ""
	if strings.HasPrefix(action, "session.") && action != "session.open" {
		head = g.base.Head
		if data["session"] != g.base.Session {
			head = rapid.SampledFrom([]string{s.Document, head}).Draw(g.rt, "state hash")
		}
	}

	s.NowMillis = g.r.Now
	return s.Sign(action, data, head, func(d *pci.Draft) {
		if rapid.IntRange(0, 9).Draw(g.rt, "claims") == 0 {
			d.IhsanScore, d.SNRScore = g.fraction(), g.fraction()
		}
		d.Nonce = fsmtest.Key(fmt.Sprintf("any %d", g.r.Index)).Seed()
	})
}

// head usually returns the latest head, because most steps are valid from there.
func (g *proofGenerator) head() fsm.Receipt {
	if rapid.IntRange(0, 3).Draw(g.rt, "any head") > 0 {
		return g.heads[len(g.heads)-1]
	}
	return rapid.SampledFrom(g.heads).Draw(g.rt, "head")
}

// session usually returns the session of the head.
func (g *proofGenerator) session() string {
	return rapid.SampledFrom([]string{g.base.Session, g.base.Session, g.base.Session, g.base.Session, "s", "t", strings.Repeat("z", 128)}).Draw(g.rt, "session")
}

func (g *proofGenerator) agent() string {
	return rapid.SampledFrom([]string{"alice", "alice", "bob", "boss", "nobody", "new", strings.Repeat("\\", 256)}).Draw(g.rt, "agent")
}

// text returns a text of limited length, with characters that grow when they are escaped or encoded.
func (g *proofGenerator) text(most int) string {
	unit := rapid.SampledFrom([]string{"x", "a b_", "\x01", "\"", "İ", "\u2028", "😀", "\u0345ß "}).Draw(g.rt, "text")
	n := rapid.SampledFrom([]int{1, 1, 1, most / len(unit)}).Draw(g.rt, "long")
	return strings.Repeat(unit, n)
}

func (g *proofGenerator) fraction() float64 {
	return rapid.SampledFrom([]float64{0, 1, 0.5, 0.95, 0.99, 5e-324, 1 - 1.0/(1<<53), math.Copysign(0, -1)}).Draw(g.rt, "share")
}

func (g *proofGenerator) count() int64 {
	return rapid.SampledFrom([]int64{0, 1, 1, 1, 2, 7, 1000, fsmrig.Credit, 5 * fsmrig.Credit, 10 * fsmrig.Credit, -1, 1 << 42, 1<<53 - 1, 1 << 60, math.MaxInt64, math.MinInt64}).Draw(g.rt, "count")
}

func (g *proofGenerator) malformedValue() any {
	deep := any(g.count())
	for range 20 {
		deep = []any{deep}
	}
	return rapid.SampledFrom([]any{nil, true, "", deep, map[string]any{}, 1e308, g.count(), g.text(3000), []any{nil, "x"}}).Draw(g.rt, "junk")
}

// analysis draws what a dishonest leader could propose with a transition.
func (g *proofGenerator) analysis(env *pci.Envelope) *outcome.Analysis {
	if env.Payload.Action != action.SessionTransition || rapid.Bool().Draw(g.rt, "private") {
		return nil
	}
	return &outcome.Analysis{
		Guard:   g.text(32),
		Policy:  g.r.Machine.Policy().ID,
		Effects: g.unsortedEffects(),
		DryRun:  rapid.Bool().Draw(g.rt, "dry run"),
		Gap:     rapid.SampledFrom([]outcome.Gap{"", outcome.GapUnreadable, outcome.GapDirectories}).Draw(g.rt, "gap"),
		Amounts: []outcome.Amount{{Argument: g.text(effect.ArgumentBytesMax), Millionths: g.count()}},
		Held:    slices.Repeat([]string{g.text(96)}, rapid.IntRange(0, 100).Draw(g.rt, "conditions")),
	}
}

func (g *proofGenerator) effects() []any { return fsmrig.EffectsData(g.unsortedEffects()) }

func (g *proofGenerator) unsortedEffects() []effect.Effect {
	return rapid.SliceOfN(rapid.Custom(func(rt *rapid.T) effect.Effect {
		return effect.Effect{
			Does:  rapid.SampledFrom(effect.Verbs()).Draw(rt, "does"),
			What:  rapid.SampledFrom(effect.Nouns()).Draw(rt, "what"),
			Where: rapid.SampledFrom(effect.Places()).Draw(rt, "where"),
			Whole: rapid.Bool().Draw(rt, "whole"),
			Lost:  rapid.Bool().Draw(rt, "lost"),
		}
	}), 0, rapid.SampledFrom([]int{1, 1, effect.Max}).Draw(g.rt, "effects")).Draw(g.rt, "effects")
}

func (g *proofGenerator) data(action string) map[string]any {
	switch action {
	case "session.open":
		return fsmrig.RegionData("session", g.session(), "reason", g.text(1024), "agents", []any{g.agent()})
	case "session.transition":
		return g.transition()
	case "session.branch":
		return map[string]any{"session": g.session(), "name": g.text(128), "reason": g.text(1024)}
	case "session.merge":
		return map[string]any{"session": g.session(), "heads": []any{g.base.Head, g.head().Head}, "reason": g.text(1024)}
	case "session.rollback":
		return map[string]any{
			"session":  g.session(),
			"ancestor": rapid.SampledFrom(g.heads).Draw(g.rt, "ancestor").Head,
			"reason":   g.text(1024),
		}
	case "pattern.report":
		return injectionReportData(fsmrig.MemoryData("", g.text(4096))["text"])
	case "pattern.elevate":
		return fsmrig.PatternData("name", g.text(128), "statement", g.text(2048), "observations", g.count())
	case "approval.end":
		return fsmrig.RegionData("agent_id", g.agent(), "call", fsmrig.CallID(rapid.IntRange(0, 2).Draw(g.rt, "call")))
	case "approval.grant":
		return fsmrig.RegionData("agent_id", g.agent(), "call", fsmrig.CallID(rapid.IntRange(0, 2).Draw(g.rt, "call")), "effects", g.effects(),
			"until", g.r.Now+rapid.SampledFrom([]int64{fsmrig.Minute, fsmrig.Minute, g.count()}).Draw(g.rt, "until"), "once", rapid.Bool().Draw(g.rt, "once"))
	case "market.issue":
		return fsmrig.RegionData("resource", "gpu", "quantity", g.count(), "price_micro", g.count())
	case "market.reassess":
		return fsmrig.RegionData("license", g.license(), "price_micro", g.count())
	case "market.buy":
		return fsmrig.RegionData("license", g.license(), "limit_micro", g.count(), "price_micro", g.count())
	case "market.release":
		return fsmrig.RegionData("license", g.license())
	case "market.pay":
		return fsmrig.RegionData("to", g.text(256), "amount_micro", g.count())
	case "memory.store", "memory.forget":
		return g.memoryData(action)
	case "access.invite", "access.join", "access.grant", "access.revoke", "access.renew", "access.release", "access.register":
		return g.accessData(action)
	case "child.register", "child.remove", "child.anchor", "child.adopt", "child.report":
		return g.childData(action)
	default:
		return g.operatorData(action)
	}
}

func (g *proofGenerator) license() int64 { return rapid.Int64Range(0, 3).Draw(g.rt, "license") }

func (g *proofGenerator) operatorData(action string) map[string]any {
	key := fsmrig.HexKey(rapid.SampledFrom([]string{"one", "two", "agent-alice", "a-1"}).Draw(g.rt, "key"))
	switch action {
	case "agent.register":
		return fsmrig.RegisterData(g.agent(), key, g.agent())
	case "agent.revoke", "agent.reset":
		return fsmrig.RegionData("agent_id", rapid.SampledFrom([]string{"bob", "new", "nobody"}).Draw(g.rt, "revoked"), "reason", g.text(1024))
	case "agent.teams":
		return fsmrig.RegionData("agent_id", g.agent(), "teams", []any{"a"})
	case "region.rules":
		return g.r.RegionRulesData("- {name: few, ask: {does: run}, above: {limit: 1, per: hour}}")
	case "region.confirm":
		return fsmrig.RegionData("document", fmt.Sprintf("%x", g.r.Machine.ActiveDocument().Digest()), "origin", "b", "replaces", "",
			"checkpoint", fmt.Sprint(g.count(), ":", key))
	case "region.voter":
		return fsmrig.RegionData("op", rapid.SampledFrom([]string{"add", "remove", "transfer"}).Draw(g.rt, "op"), "node", key, "name", g.text(80))
	case "attachment.erase":
		targets := [][]any{{"attachments", []any{key}}, {"session", g.session()}, {"agent_id", g.agent()}}
		return fsmrig.RegionData(rapid.SampledFrom(targets).Draw(g.rt, "erased")...)
	case "region.limitkey":
		return fsmrig.RegionData("key", fsmrig.RefundRequestData(1), "previous", fsmrig.CallID(0))
	case "region.reopen":
		return fsmrig.RegionData("generation", rapid.SampledFrom([]string{"0", "1-1"}).Draw(g.rt, "generation"))
	case "region.recover":
		return fsmrig.RegionData("survivor", key, "root", key, "entries", g.count())
	case "federation.adopt", "federation.approve", "\x00":
		return fsmrig.RegionData("version", g.count(), "digest", key)
	default:
		g.rt.Fatalf("the state machine knows the action %s: add it to chooser.data", action)
		return nil
	}
}

func (g *proofGenerator) transition() map[string]any {
	states := []string{"computing", "computing", "active", "recovered"}
	if at, ok := session.ParseState(g.base.State); ok {
		for _, next := range at.Successors() {
			states = append(states, next.String())
		}
	}

	state := rapid.SampledFrom(states).Draw(g.rt, "to")
	more := []any{"input", g.text(rapid.SampledFrom([]int{100, 40 << 10}).Draw(g.rt, "input")), "reason", g.text(1024)}
	add := func(name string, value any) {
		if rapid.IntRange(0, 3).Draw(g.rt, name) == 0 {
			more = append(more, name, value)
		}
	}

	add("effects", g.effects())
	add("tool", g.text(1024))
	add("observation", g.fraction())
	add("amounts", map[string]any{g.text(effect.ArgumentBytesMax): g.count()})
	add("spent", map[string]any{"tokens": g.count(), "cost": g.count()})
	if g.base.State == "computing" {
		add("previous", rapid.SampledFrom([]string{"done", "failed"}).Draw(g.rt, "previous"))
	}
	add("tier", rapid.SampledFrom([]string{"macro", "nano"}).Draw(g.rt, "tier"))
	add("approval", rapid.SampledFrom([]string{"prompt", fsmrig.CallID(0), fsmrig.CallID(1)}).Draw(g.rt, "approval"))
	if rapid.IntRange(0, 3).Draw(g.rt, "asks") == 3 {
		add("request", map[string]any{"sha256": fsmrig.CallID(0), "length": 1, "entropy": 0.0})
	}
	add("resource", map[string]any{"type": "gpu", "quantity": g.count()})
	add("meta", map[string]any{"description": g.text(4096), "verdict": outcome.VerdictDenied})
	return fsmtest.Transition(g.session(), state, more...)
}

// actions draws the actions of one run: each known one, an unknown one, and more of those that build on each other.
func (g *proofGenerator) actions(known []string) []string {
	frequent := []string{
		"session.transition", "session.transition", "session.transition", "session.open",
		"memory.store", "session.branch", "session.merge", "approval.grant", "market.issue",
	}
	more := rapid.SliceOfN(rapid.SampledFrom(frequent), 15, 15).Draw(g.rt, "more actions")

	first := []string{"access.renew", "access.release", "access.invite", "access.join", "session.open", "memory.store", "\x00"}
	return append(first, rapid.Permutation(slices.Concat(more, known)).Draw(g.rt, "actions")...)
}

// sender usually returns a sender that may take the action.
func (g *proofGenerator) sender(actionName string) *fsmtest.Sender {
	switch {
	case rapid.IntRange(0, 3).Draw(g.rt, "any sender") == 3:
		return rapid.SampledFrom(g.senders).Draw(g.rt, "sender")
	case action.NeedsOperator(actionName), actionName == action.ApprovalGrant, actionName == action.PatternReport:
		return g.senders[len(g.senders)-1]
	case strings.HasPrefix(actionName, "child."):
		return g.child.Signer("a")
	case action.AccessFamily.Has(actionName):
		labels := map[string]string{action.AccessJoin: "line", action.AccessRegister: "workstation"}
		key := fsmtest.Key(cmp.Or(labels[actionName], "pod"))
		signer := g.r.Fed.Keyholder(key, g.r.Now)
		signer.AgentID = grant.SenderID(key.Public())
		return signer
	}
	return g.senders[0]
}

func (g *proofGenerator) memoryData(actionName string) map[string]any {
	id := rapid.SampledFrom(slices.Concat(g.memories, []string{fsmrig.CallID(0)})).Draw(g.rt, "memory")
	if actionName == action.MemoryForget {
		return fsmrig.RegionData("memory", id)
	}

	scope := rapid.SampledFrom([]string{"person", "team:a", "project:" + strings.Repeat("p", 128)}).Draw(g.rt, "scope")
	options := [][]any{nil, {"replaces", id}, {"sources", []any{id}}, {"until", g.count()}, {"approval", fsmrig.CallID(0)}}
	return fsmrig.MemoryData(scope, g.text(4096), rapid.SampledFrom(options).Draw(g.rt, "option")...)
}

func (g *proofGenerator) accessData(actionName string) map[string]any {
	label := rapid.SampledFrom([]string{"node", "node", "other", "line", "agent-alice", "a-1"}).Draw(g.rt, "holder")
	data := accessData(g.r.Fed.Document, actionName, label, grant.Agent)
	if actionName == action.AccessInvite {
		data["reusable"] = rapid.Bool().Draw(g.rt, "reusable")
	}
	return data
}

func (g *proofGenerator) childData(actionName string) (data map[string]any) {
	name := rapid.SampledFrom([]string{g.child.Name, g.child.Name, strings.Repeat("c", 63)}).Draw(g.rt, "child")

	var err error
	switch actionName {
	case action.ChildRegister:
		document := g.child.Document
		if rapid.Bool().Draw(g.rt, "its own parent") {
			document = g.r.Fed.Document
		}
		data, err = entry.RegisterChildData("a", name, document)
	case action.ChildAdopt:
		_, adoption := g.child.NextAdoption(fsmrig.NoChange)
		if rapid.Bool().Draw(g.rt, "unsigned") {
			adoption = &entry.Adoption{Document: adoption.Document}
		}
		data, err = entry.AdoptChildData("a", name, adoption)
	case action.ChildAnchor:
		size := rapid.SampledFrom([]int64{1, 1000, 1 << 40}).Draw(g.rt, "size")
		certificate := g.child.Certificate("a", size, g.child.Ledger.Root(size), g.r.Now)
		hashes := rapid.SampledFrom([]int{0, 0, 1, 64}).Draw(g.rt, "hashes")
		data = entry.AnchorData("a", name, certificate, make([]merkle.Hash, hashes))
	case action.ChildReport:
		pattern := map[string]any{"name": g.text(128), "statement": g.text(2048), "children": g.count()}
		data = fsmrig.RegionData("child", name, "patterns", []any{pattern})
	default:
		data = fsmrig.RegionData("child", name)
	}

	if err != nil {
		g.rt.Fatal(err)
	}
	return data
}
