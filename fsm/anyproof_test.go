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

// TestNoProofStopsApply sends proofs of every action with any values that a sender can choose: texts and numbers at
// their limits, heads of other sessions, missing members. An error of Apply would stop every replica, and stop it again
// after each start. The test fails for a new action until [chooser.data] draws its data.
func TestNoProofStopsApply(t *testing.T) {
	feds := []*fsmtest.Federation{
		fsmtest.New(1, 1, fsmtest.DefaultRules, fsmtest.Market, fsmtest.Lenient),
		fsmtest.New(1, 1, fsmtest.Rules, fsmtest.OpenRegistration, fsmtest.Lenient), fsmtest.New(1, 1, fsmtest.DefaultRules),
	}
	known := knownActions()
	accepted := map[string]int{}
	recorded := map[string]int{}
	rapid.Check(t, func(rt *rapid.T) {
		fed := rapid.SampledFrom(feds).Draw(rt, "federation")
		r := newRig(t, fed)
		h := &gatehouse{rig: r}
		h.admit(grant.Workstation, "workstation")
		h.accepted(h.invites(pods(grant.Agent)), h.joins("pods", grant.Agent, "pod"))
		r.now += grant.RenewAfterMillis

		c := &chooser{
			rt: rt,
			r:  r,
			heads: []fsm.Receipt{
				{Details: outcome.Details{Session: "s"}},
				{Details: outcome.Details{Session: "t", Head: strings.Repeat("ab", 32)}},
			},
		}

		c.senders = []*fsmtest.Sender{
			r.owned("alice", "acme", false), r.owned("boss", "acme", true),
			r.owned("bob", strings.Repeat("\"", 256), false),
			fed.Agent("stranger", r.now), fed.Operator("a", r.now),
		}
		if fed == feds[0] {
			r.trades("alice", "acme", 8)
		}

		c.child = r.child("leaf", rapid.IntRange(1, 2).Draw(rt, "regions of the child"))
		for _, actionName := range c.actions(known) {
			r.now += rapid.SampledFrom([]int64{0, 0, 0, 0, 1, 1000, minute, hour, oneDay}).Draw(rt, "later")
			env := c.proof(actionName)
			if env == nil {
				continue
			}

			analysis := c.analysis(env)
			var first fsm.Receipt
			for i := range 2 { // the second time its entry is read again
				r.index++
				results, err := r.m.Apply([]fsm.Command{
					{Index: r.index, Term: 1, Data: fsm.EncodeProofs(r.now, [][]byte{env.Canonical()}, analysis)},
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
				c.memories = append(c.memories, fmt.Sprintf("%x", first.Digest))
			}
			if first.Head != "" {
				c.heads = append(c.heads, first)
			}
		}

		r.sealed()
		if rapid.IntRange(0, 4).Draw(rt, "execute again") > 0 {
			return
		}
		if _, err := fsm.Rederive(t.Context(), r.st, store.NewMemory(), fsm.Config{Region: "a"}, quiet); err != nil {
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

// chooser draws the values that a sender can choose.
type chooser struct {
	rt       *rapid.T
	r        *rig
	senders  []*fsmtest.Sender
	child    child
	memories []string      // ids
	heads    []fsm.Receipt // that made nodes of sessions
	at       fsm.Receipt   // where the proof under way builds on
}

func (c *chooser) proof(action string) *pci.Envelope {
	s := c.sender(action)
	c.at = c.head()
	data := c.data(action)
	if rapid.IntRange(0, 15).Draw(c.rt, "spoil") == 0 {
		for name := range data {
			data[name] = c.junk()
			break
		}
	}

	if action == "session.transition" && data["session"] != c.at.Session {
		data["region"] = "a"
	}

	v, err := pci.FromGo(data)
	if err != nil || len(v.AppendCanonical(nil)) > pci.EnvelopeBytesMax-2<<10 {
		return nil
	}

	head := ""
	if strings.HasPrefix(action, "session.") && action != "session.open" {
		head = c.at.Head
		if data["session"] != c.at.Session {
			head = rapid.SampledFrom([]string{s.Document, head}).Draw(c.rt, "state hash")
		}
	}

	s.NowMillis = c.r.now
	return s.Sign(action, data, head, func(d *pci.Draft) {
		if rapid.IntRange(0, 9).Draw(c.rt, "claims") == 0 {
			d.IhsanScore, d.SNRScore = c.share(), c.share()
		}
		d.Nonce = fsmtest.Key(fmt.Sprintf("any %d", c.r.index)).Seed()
	})
}

// head usually returns the newest head, because most steps are valid from there.
func (c *chooser) head() fsm.Receipt {
	if rapid.IntRange(0, 3).Draw(c.rt, "any head") > 0 {
		return c.heads[len(c.heads)-1]
	}
	return rapid.SampledFrom(c.heads).Draw(c.rt, "head")
}

// session usually returns the session of the head.
func (c *chooser) session() string {
	return rapid.SampledFrom([]string{c.at.Session, c.at.Session, c.at.Session, c.at.Session, "s", "t", strings.Repeat("z", 128)}).Draw(c.rt, "session")
}

func (c *chooser) agent() string {
	return rapid.SampledFrom([]string{"alice", "alice", "bob", "boss", "nobody", "new", strings.Repeat("\\", 256)}).Draw(c.rt, "agent")
}

// text returns a text of limited length, with characters that grow when they are escaped or encoded.
func (c *chooser) text(most int) string {
	unit := rapid.SampledFrom([]string{"x", "a b_", "\x01", "\"", "İ", "\u2028", "😀", "\u0345ß "}).Draw(c.rt, "text")
	n := rapid.SampledFrom([]int{1, 1, 1, most / len(unit)}).Draw(c.rt, "long")
	return strings.Repeat(unit, n)
}

func (c *chooser) share() float64 {
	return rapid.SampledFrom([]float64{0, 1, 0.5, 0.95, 0.99, 5e-324, 1 - 1.0/(1<<53), math.Copysign(0, -1)}).Draw(c.rt, "share")
}

func (c *chooser) count() int64 {
	return rapid.SampledFrom([]int64{0, 1, 1, 1, 2, 7, 1000, credit, 5 * credit, 10 * credit, -1, 1 << 42, 1<<53 - 1, 1 << 60, math.MaxInt64, math.MinInt64}).Draw(c.rt, "count")
}

func (c *chooser) junk() any {
	deep := any(c.count())
	for range 20 {
		deep = []any{deep}
	}
	return rapid.SampledFrom([]any{nil, true, "", deep, map[string]any{}, 1e308, c.count(), c.text(3000), []any{nil, "x"}}).Draw(c.rt, "junk")
}

// analysis draws what a dishonest leader could propose with a transition.
func (c *chooser) analysis(env *pci.Envelope) *outcome.Analysis {
	if env.Payload.Action != action.SessionTransition || rapid.Bool().Draw(c.rt, "private") {
		return nil
	}
	return &outcome.Analysis{
		Guard:   c.text(32),
		Policy:  c.r.m.Policy().ID,
		Effects: c.unsortedEffects(),
		DryRun:  rapid.Bool().Draw(c.rt, "dry run"),
		Gap:     rapid.SampledFrom([]outcome.Gap{"", outcome.GapUnreadable, outcome.GapDirectories}).Draw(c.rt, "gap"),
		Amounts: []outcome.Amount{{Argument: c.text(effect.ArgumentBytesMax), Millionths: c.count()}},
		Held:    slices.Repeat([]string{c.text(96)}, rapid.IntRange(0, 100).Draw(c.rt, "conditions")),
	}
}

func (c *chooser) effects() []any { return asMembers(c.unsortedEffects()) }

func (c *chooser) unsortedEffects() []effect.Effect {
	return rapid.SliceOfN(rapid.Custom(func(rt *rapid.T) effect.Effect {
		return effect.Effect{
			Does:  rapid.SampledFrom(effect.Verbs()).Draw(rt, "does"),
			What:  rapid.SampledFrom(effect.Nouns()).Draw(rt, "what"),
			Where: rapid.SampledFrom(effect.Places()).Draw(rt, "where"),
			Whole: rapid.Bool().Draw(rt, "whole"),
			Lost:  rapid.Bool().Draw(rt, "lost"),
		}
	}), 0, rapid.SampledFrom([]int{1, 1, effect.Max}).Draw(c.rt, "effects")).Draw(c.rt, "effects")
}

func (c *chooser) data(action string) map[string]any {
	switch action {
	case "session.open":
		return inMarket("session", c.session(), "reason", c.text(1024), "agents", []any{c.agent()})
	case "session.transition":
		return c.transition()
	case "session.branch":
		return map[string]any{"session": c.session(), "name": c.text(128), "reason": c.text(1024)}
	case "session.merge":
		return map[string]any{"session": c.session(), "heads": []any{c.at.Head, c.head().Head}, "reason": c.text(1024)}
	case "session.rollback":
		return map[string]any{
			"session":  c.session(),
			"ancestor": rapid.SampledFrom(c.heads).Draw(c.rt, "ancestor").Head,
			"reason":   c.text(1024),
		}
	case "pattern.report":
		return injectionReport(note("", c.text(4096))["text"])
	case "pattern.elevate":
		return elevated("name", c.text(128), "statement", c.text(2048), "observations", c.count())
	case "approval.end":
		return inMarket("agent_id", c.agent(), "call", callID(rapid.IntRange(0, 2).Draw(c.rt, "call")))
	case "approval.grant":
		return inMarket("agent_id", c.agent(), "call", callID(rapid.IntRange(0, 2).Draw(c.rt, "call")), "effects", c.effects(),
			"until", c.r.now+rapid.SampledFrom([]int64{minute, minute, c.count()}).Draw(c.rt, "until"), "once", rapid.Bool().Draw(c.rt, "once"))
	case "market.issue":
		return inMarket("resource", "gpu", "quantity", c.count(), "price_micro", c.count())
	case "market.reassess":
		return inMarket("license", c.license(), "price_micro", c.count())
	case "market.buy":
		return inMarket("license", c.license(), "limit_micro", c.count(), "price_micro", c.count())
	case "market.release":
		return inMarket("license", c.license())
	case "market.pay":
		return inMarket("to", c.text(256), "amount_micro", c.count())
	case "memory.store", "memory.forget":
		return c.memoryData(action)
	case "access.invite", "access.join", "access.grant", "access.revoke", "access.renew", "access.release", "access.register":
		return c.accessData(action)
	case "child.register", "child.remove", "child.anchor", "child.adopt", "child.report":
		return c.childData(action)
	default:
		return c.operates(action)
	}
}

func (c *chooser) license() int64 { return rapid.Int64Range(0, 3).Draw(c.rt, "license") }

func (c *chooser) operates(action string) map[string]any {
	key := hexKey(rapid.SampledFrom([]string{"one", "two", "agent-alice", "a-1"}).Draw(c.rt, "key"))
	switch action {
	case "agent.register":
		return register(c.agent(), key, c.agent())
	case "agent.revoke", "agent.reset":
		return inMarket("agent_id", rapid.SampledFrom([]string{"bob", "new", "nobody"}).Draw(c.rt, "revoked"), "reason", c.text(1024))
	case "agent.teams":
		return inMarket("agent_id", c.agent(), "teams", []any{"a"})
	case "region.rules":
		return c.r.layerData("- {name: few, ask: {does: run}, above: {limit: 1, per: hour}}")
	case "region.confirm":
		return inMarket("document", fmt.Sprintf("%x", c.r.m.ActiveDocument().Digest()), "origin", "b", "replaces", "",
			"checkpoint", fmt.Sprint(c.count(), ":", key))
	case "region.voter":
		return inMarket("op", rapid.SampledFrom([]string{"add", "remove", "transfer"}).Draw(c.rt, "op"), "node", key, "name", c.text(80))
	case "attachment.erase":
		targets := [][]any{{"attachments", []any{key}}, {"session", c.session()}, {"agent_id", c.agent()}}
		return inMarket(rapid.SampledFrom(targets).Draw(c.rt, "erased")...)
	case "region.reopen":
		return inMarket("generation", rapid.SampledFrom([]string{"0", "1-1"}).Draw(c.rt, "generation"))
	case "region.recover":
		return inMarket("survivor", key, "root", key, "entries", c.count())
	case "federation.adopt", "federation.approve", "\x00":
		return inMarket("version", c.count(), "digest", key)
	default:
		c.rt.Fatalf("the state machine knows the action %s: add it to chooser.data", action)
		return nil
	}
}

func (c *chooser) transition() map[string]any {
	states := []string{"computing", "computing", "active", "recovered"}
	if at, ok := session.ParseState(c.at.State); ok {
		for _, next := range at.Successors() {
			states = append(states, next.String())
		}
	}

	state := rapid.SampledFrom(states).Draw(c.rt, "to")
	more := []any{"input", c.text(rapid.SampledFrom([]int{100, 40 << 10}).Draw(c.rt, "input")), "reason", c.text(1024)}
	add := func(name string, value any) {
		if rapid.IntRange(0, 3).Draw(c.rt, name) == 0 {
			more = append(more, name, value)
		}
	}

	add("effects", c.effects())
	add("tool", c.text(1024))
	add("observation", c.share())
	add("amounts", map[string]any{c.text(effect.ArgumentBytesMax): c.count()})
	add("spent", map[string]any{"tokens": c.count(), "cost": c.count()})
	if c.at.State == "computing" {
		add("previous", rapid.SampledFrom([]string{"done", "failed"}).Draw(c.rt, "previous"))
	}
	add("tier", rapid.SampledFrom([]string{"macro", "nano"}).Draw(c.rt, "tier"))
	add("approval", rapid.SampledFrom([]string{"click", callID(0), callID(1)}).Draw(c.rt, "approval"))
	if rapid.IntRange(0, 3).Draw(c.rt, "asks") == 3 {
		add("request", map[string]any{"sha256": callID(0), "length": 1, "entropy": 0.0})
	}
	add("resource", map[string]any{"type": "gpu", "quantity": c.count()})
	add("meta", map[string]any{"description": c.text(4096), "verdict": outcome.VerdictDenied})
	return to(c.session(), state, more...)
}
