package fsm_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/approvals"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/pattern"
)

// worst is the most expensive proof of one kind within the limits of its form.
type worst struct {
	name         string
	constitution func(*federation.Document)
	sign         func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope // for a session of that id, after what it needs
	// The most that Apply may read from the store, right after a start. 0 means usualReads and usualBytes.
	reads  int
	packed int // reads of records that may be packed; 0 means usualPacked
	bytes  int // written beside the envelope
}

// The limits for every proof. An ordinary step reads 7 records and writes 16, which have 2 KB without its envelope.
const (
	usualReads  = 12
	usualWrites = 20
	usualBytes  = 4 << 10

	sessionBytes = 16 << 10 // of a step in a session with as many agents and tips as it may have

	// Entries and session records may be packed, and reading one then decodes a frame, or two at a frame's end.
	usualPacked    = 3
	rollbackMerges = 16 // that a rollback looks back on at most; it reads the entry of each

	rollbackSteps = 255 // that a rollback looks back on, beside the newest
)

// manyRules has as many rules as a constitution may have, with the longest lists. None matches.
func manyRules(d *federation.Document) {
	labels := map[string][]string{}
	names := []string{}
	for i := range constitution.LabelsMax {
		name := fmt.Sprintf("never-%d", i)
		labels[name], names = []string{"x"}, append(names, name)
	}

	d.Constitution.Labels, d.Constitution.Rules = labels, nil
	for i := range constitution.RulesMax {
		d.Constitution.Rules = append(d.Constitution.Rules, effect.Rule{
			Name: fmt.Sprintf("r%d", i), Decision: effect.Deny, Message: "No.",
			Match: effect.Match{Does: effect.Verbs(), What: effect.Nouns(), Where: effect.Places(), Label: names},
		})
	}
}

// manyEffects returns the largest number of effects that a step may have.
func manyEffects() []any {
	var labels effect.Labels
	for i := range effect.LabelsMax {
		labels = labels.Union(effect.Labels(fmt.Sprintf("%0*d", effect.LabelBytesMax/2, i))) // or no proof holds them
	}

	var all []effect.Effect
	for _, where := range effect.Places() {
		for _, what := range []effect.Noun{"code", "data", "files", "history"} {
			all = append(all, effect.Effect{Does: "run", What: what, Where: where, Labels: labels})
		}
	}
	return asMembers(effect.Normalize(all))
}

// runes is a text of different characters, each far from the others.
func runes(bytes int) string {
	var b strings.Builder
	for r := rune(0x10000); b.Len() < bytes; r += 257 {
		if r > 0x10ffff {
			r = 0x10000 + r%257 + 1
		}
		b.WriteRune(r)
	}
	return b.String()
}

// crowded opens a session for 64 agents with the longest ids.
func crowded(id string) map[string]any {
	agents := make([]string, session.AgentsMax)
	for i := range agents {
		agents[i] = fmt.Sprintf("%0*d", session.AgentsBytesMax/session.AgentsMax, i)
	}
	d := open(id, agents...)
	d["reason"] = strings.Repeat("\x01", session.ReasonBytesMax)
	return d
}

// branched gives a crowded session almost the largest number of tips, and returns them.
func branched(r *rig, a *fsmtest.Sender, id string, less int) []string {
	head := r.want(pci.Success, a.Sign("session.open", crowded(id), "")).Head
	for _, state := range []string{"active", "computing"} {
		head = r.want(pci.Success, a.Sign("session.transition", to(id, state), head)).Head
	}
	tips := []string{head}
	for i := range session.TipsMax - 1 - less {
		tips = append(tips, r.want(pci.Success, a.Sign("session.branch", map[string]any{"session": id, "name": fmt.Sprintf("b%d", i)}, head)).Head)
	}
	return tips
}

func costliest() []worst {
	step := func(state string, more ...any) func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
		return func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
			states := []string{}
			if state == "computing" {
				states = append(states, "active")
			}
			head := r.walk(a, id, states...).Head
			return a.Sign("session.transition", to(id, state, more...), head)
		}
	}

	deep := any(1)
	for range pci.DepthMax - 4 {
		deep = []any{deep}
	}

	return []worst{
		{name: "an ordinary step", sign: step("active")},
		{name: "session.open", bytes: sessionBytes, sign: func(_ *rig, a *fsmtest.Sender, id string) *pci.Envelope {
			return a.Sign("session.open", crowded(id), "")
		}},
		{name: "longest text", sign: step("computing", "input", strings.Repeat("x y", 14<<10))},
		{name: "most characters", sign: step("computing", "input", runes(14<<10))},
		{name: "deepest input", sign: step("computing", "input", slices.Repeat([]any{deep}, 700))},
		{
			name: "longest numbers",
			sign: step("computing", "input", slices.Repeat([]any{2.2250738585072011e-308}, 1800)),
		},
		{
			name:         "most rules and effects",
			constitution: manyRules,
			sign:         step("computing", "effects", manyEffects()),
		},
		{name: "session.branch", bytes: sessionBytes, sign: func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
			return a.Sign("session.branch", map[string]any{"session": id, "name": strings.Repeat("n", session.NameBytesMax)}, branched(r, a, id, 1)[0])
		}},
		{name: "session.merge", bytes: sessionBytes, sign: func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
			tips := branched(r, a, id, 0)
			heads := make([]any, len(tips))
			for i, h := range tips {
				heads[i] = h
			}
			return a.Sign("session.merge", map[string]any{"session": id, "heads": heads}, tips[0])
		}},
		{
			name:  "session.rollback",
			reads: 2*rollbackSteps + usualReads,
			bytes: sessionBytes,
			sign: func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
				path := []string{r.want(pci.Success, a.Sign("session.open", crowded(id), "")).Head}
				for i := range rollbackSteps {
					path = append(path, r.want(pci.Success, a.Sign("session.transition", to(id, []string{"active", "suspended", "resumed"}[i%3]), path[i])).Head)
				}
				return a.Sign("session.rollback", map[string]any{"session": id, "ancestor": path[0], "reason": "r"}, path[len(path)-1])
			},
		},
		{
			name:   "session.rollback over merges",
			reads:  2*rollbackSteps + usualReads,
			packed: rollbackMerges + usualPacked,
			sign: func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
				first := r.walk(a, id, "active", "computing").Head
				head := first
				for i := range rollbackMerges - 2 { // their branches are steps too
					branch := r.want(pci.Success, a.Sign("session.branch", map[string]any{"session": id, "name": fmt.Sprint("b", i)}, head)).Head
					head = r.want(pci.Success, a.Sign("session.merge", map[string]any{"session": id, "heads": []any{head, branch}}, head)).Head
				}
				return a.Sign("session.rollback", map[string]any{"session": id, "ancestor": first, "reason": "r"}, head)
			},
		},
		{name: "a retry", sign: func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
			env := step("active")(r, a, id)
			r.want(pci.Success, env)
			return env
		}},
		{name: "approval.grant", bytes: 15 << 10, sign: func(r *rig, a *fsmtest.Sender, id string) *pci.Envelope {
			approver := r.owned(strings.Repeat("o", 256-len(id))+id, "acme", true)
			next := func(call int) *pci.Envelope {
				return approver.Sign("approval.grant", approvalData(a.AgentID, call, r.now+oneDay, true), "", fresh(id, call))
			}
			for i := range approvals.PerAccountMax {
				r.want(pci.Success, next(i))
			}
			return next(99)
		}},
		{
			name:         "market.buy",
			reads:        2*market.LicensesMax + usualReads,
			constitution: fsmtest.Market,
			sign: func(r *rig, _ *fsmtest.Sender, id string) *pci.Envelope {
				buyer, seller := r.trader("buyer-of-"+id), r.trader("seller-of-"+id)
				r.want(pci.Success, seller.grant(1000*credit))
				r.want(pci.Success, buyer.grant(1000*credit))
				license := int64(0)
				for range market.LicensesMax - 1 {
					license = *r.want(pci.Success, seller.issue("cpu", 1, credit)).Market.License
					r.want(pci.Success, buyer.issue("cpu", 1, credit))
				}
				return buyer.buy(license, 10*credit, credit)
			},
		},
		{name: "agent.register", sign: func(r *rig, _ *fsmtest.Sender, id string) *pci.Envelope {
			long := id + strings.Repeat("\"", 250-len(id))
			return r.fed.Operator("a", r.now).Sign("agent.register", register(long, hexKey(id), long), "", fresh(id, 0))
		}},
		{name: "pattern.elevate", sign: func(_ *rig, a *fsmtest.Sender, _ string) *pci.Envelope {
			return a.Sign("pattern.elevate", elevated("name", strings.Repeat("n", pattern.NameBytesMax), "statement", strings.Repeat("\x01", pattern.StatementBytesMax)), "")
		}},
	}
}

// fresh gives an operator's proof a nonce of its own.
func fresh(id string, n int) func(*pci.Draft) {
	return func(d *pci.Draft) { d.Nonce = fsmtest.Key(fmt.Sprintf("%s %d", id, n)).Seed() }
}

// prepared is a region with an agent that is about to send the costliest proof.
func (w *worst) prepared(t testing.TB, st store.Store) (*rig, *fsmtest.Sender) {
	law := w.constitution
	if law == nil {
		law = fsmtest.DefaultRules
	}
	r := &rig{t: t, fed: fsmtest.New(1, 1, law, fsmtest.Lenient), st: st, now: start}
	r.open()
	r.apply(fsm.EncodeGenesis(r.now, r.fed.Document.Canonical()))
	alice := r.attended("alice")
	return r, alice
}

// TestCostliestProofs counts the reads and writes of the most expensive proof of each kind.
func TestCostliestProofs(t *testing.T) {
	for _, w := range costliest() {
		t.Run(w.name, func(t *testing.T) {
			st := &metered{Store: store.NewMemory()}
			r, a := w.prepared(t, st)
			env := w.sign(r, a, "s")
			r.open() // so that nothing is in memory
			c := st.cost(func() { r.want(pci.Success, env) })
			if most := cmp.Or(w.packed, usualPacked); st.packed > most {
				t.Errorf("it reads %d records that may be packed, want at most %d", st.packed, most)
			}

			c.bytes -= len(env.Canonical())
			t.Logf("%d reads, %d records written with %d bytes beside the envelope of %d",
				c.reads+c.steps, c.writes, c.bytes, len(env.Canonical()))
			if reads, bytes := cmp.Or(w.reads, usualReads), cmp.Or(w.bytes, usualBytes); c.reads+c.steps > reads || c.writes > usualWrites || c.bytes > bytes {
				t.Errorf("at most %d reads, %d records and %d bytes are allowed", reads, usualWrites, bytes)
			}
		})
	}
}

// BenchmarkCostliestProofs prints the time of Apply for each of them: `go test ./fsm -run ^$ -bench CostliestProofs
// -benchtime 50x`.
func BenchmarkCostliestProofs(b *testing.B) {
	for _, w := range costliest() {
		b.Run(strings.ReplaceAll(w.name, " ", "-"), func(b *testing.B) {
			r, a := w.prepared(b, store.NewMemory())
			for n := 0; b.Loop(); n++ {
				b.StopTimer()
				env := w.sign(r, a, fmt.Sprintf("s%d", n))
				b.StartTimer()
				r.want(pci.Success, env)
			}
		})
	}
}
