package fsm_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/outcome"
)

// TestApply_NoProofStopsMachine sends proofs of every action with any values that a sender can choose: texts and numbers at
// their limits, heads of other sessions, missing members. An error of Apply would stop every replica, and stop it again
// after each start. The test fails for a new action until [proofGenerator.data] draws its data.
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
		r := New(t, fed)
		h := &AccessRig{Rig: r}
		h.InviteAndJoin(grant.Workstation, "workstation")
		h.MustAccept(h.InviteProof(PodsInvitation(grant.Agent)), h.JoinProof("pods", grant.Agent, "pod"))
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
			r.Now += rapid.SampledFrom([]int64{0, 0, 0, 0, 1, 1000, Minute, Hour, Day}).Draw(rt, "later")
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
		if _, err := fsm.Rederive(t.Context(), r.Store, store.NewMemory(), fsm.Config{Region: "a"}, NoProgress); err != nil {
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
	r        *Rig
	senders  []*fsmtest.Sender
	child    Child
	memories []string      // ids
	heads    []fsm.Receipt // that made nodes of sessions
	base     fsm.Receipt   // where the proof under way builds on
}

func (g *proofGenerator) proof(action string) *pci.Envelope {
	s := g.sender(action)
	g.base = g.head()
	data := g.data(action)
	if rapid.IntRange(0, 15).Draw(g.rt, "spoil") == 0 {
		for name := range data {
			data[name] = g.malformedValue()
			break
		}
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

// head usually returns the newest head, because most steps are valid from there.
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
	return rapid.SampledFrom([]int64{0, 1, 1, 1, 2, 7, 1000, Credit, 5 * Credit, 10 * Credit, -1, 1 << 42, 1<<53 - 1, 1 << 60, math.MaxInt64, math.MinInt64}).Draw(g.rt, "count")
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

func (g *proofGenerator) effects() []any { return EffectsData(g.unsortedEffects()) }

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
		return RegionData("session", g.session(), "reason", g.text(1024), "agents", []any{g.agent()})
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
		return injectionReportData(MemoryData("", g.text(4096))["text"])
	case "pattern.elevate":
		return PatternData("name", g.text(128), "statement", g.text(2048), "observations", g.count())
	case "approval.end":
		return RegionData("agent_id", g.agent(), "call", CallID(rapid.IntRange(0, 2).Draw(g.rt, "call")))
	case "approval.grant":
		return RegionData("agent_id", g.agent(), "call", CallID(rapid.IntRange(0, 2).Draw(g.rt, "call")), "effects", g.effects(),
			"until", g.r.Now+rapid.SampledFrom([]int64{Minute, Minute, g.count()}).Draw(g.rt, "until"), "once", rapid.Bool().Draw(g.rt, "once"))
	case "market.issue":
		return RegionData("resource", "gpu", "quantity", g.count(), "price_micro", g.count())
	case "market.reassess":
		return RegionData("license", g.license(), "price_micro", g.count())
	case "market.buy":
		return RegionData("license", g.license(), "limit_micro", g.count(), "price_micro", g.count())
	case "market.release":
		return RegionData("license", g.license())
	case "market.pay":
		return RegionData("to", g.text(256), "amount_micro", g.count())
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
	key := HexKey(rapid.SampledFrom([]string{"one", "two", "agent-alice", "a-1"}).Draw(g.rt, "key"))
	switch action {
	case "agent.register":
		return RegisterData(g.agent(), key, g.agent())
	case "agent.revoke", "agent.reset":
		return RegionData("agent_id", rapid.SampledFrom([]string{"bob", "new", "nobody"}).Draw(g.rt, "revoked"), "reason", g.text(1024))
	case "agent.teams":
		return RegionData("agent_id", g.agent(), "teams", []any{"a"})
	case "region.rules":
		return g.r.RegionRulesData("- {name: few, ask: {does: run}, above: {limit: 1, per: hour}}")
	case "region.confirm":
		return RegionData("document", fmt.Sprintf("%x", g.r.Machine.ActiveDocument().Digest()), "origin", "b", "replaces", "",
			"checkpoint", fmt.Sprint(g.count(), ":", key))
	case "region.voter":
		return RegionData("op", rapid.SampledFrom([]string{"add", "remove", "transfer"}).Draw(g.rt, "op"), "node", key, "name", g.text(80))
	case "attachment.erase":
		targets := [][]any{{"attachments", []any{key}}, {"session", g.session()}, {"agent_id", g.agent()}}
		return RegionData(rapid.SampledFrom(targets).Draw(g.rt, "erased")...)
	case "region.reopen":
		return RegionData("generation", rapid.SampledFrom([]string{"0", "1-1"}).Draw(g.rt, "generation"))
	case "region.recover":
		return RegionData("survivor", key, "root", key, "entries", g.count())
	case "federation.adopt", "federation.approve", "\x00":
		return RegionData("version", g.count(), "digest", key)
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
	add("approval", rapid.SampledFrom([]string{"click", CallID(0), CallID(1)}).Draw(g.rt, "approval"))
	if rapid.IntRange(0, 3).Draw(g.rt, "asks") == 3 {
		add("request", map[string]any{"sha256": CallID(0), "length": 1, "entropy": 0.0})
	}
	add("resource", map[string]any{"type": "gpu", "quantity": g.count()})
	add("meta", map[string]any{"description": g.text(4096), "verdict": outcome.VerdictDenied})
	return fsmtest.Transition(g.session(), state, more...)
}
