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
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/pattern"
)

// costliestProof is the most expensive proof of one kind within the limits of its form.
type costliestProof struct {
	name         string
	constitution func(*federation.Document)
	signProof    func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope // for a session of that id, after what it needs
	// The most that Apply may read from the store, right after a start. 0 means usualReads and usualBytes.
	reads  int
	packed int // reads of records that may be packed; 0 means usualPacked
	bytes  int // written beside the envelope
}

// The limits permanentlyy proof. An ordinary step reads 7 records and writes 16, which have 2 KB without its envelope.
const (
	usualReads  = 12
	usualWrites = 20
	usualBytes  = 4 << 10

	sessionBytes = 16 << 10 // of a step in a session with as many agents and tips as it may have

	// Entries and session records may be packed, and reading one then decodes a frame, or two at a frame's end.
	usualPacked    = 3
	rollbackMerges = 16 // that a rollback looks back on at most; it reads the entry of each

	rollbackSteps = 255 // that a rollback looks back on, beside the latest
)

// withMostRules gives a document as many rules as a constitution may have, with the longest lists. None matches.
func withMostRules(d *federation.Document) {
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

// distinctRunes returns a string of about this many bytes whose characters are far apart.
func distinctRunes(bytes int) string {
	var b strings.Builder
	for r := rune(0x10000); b.Len() < bytes; r += 257 {
		if r > 0x10ffff {
			r = 0x10000 + r%257 + 1
		}
		b.WriteRune(r)
	}
	return b.String()
}

// crowdedOpenData returns payload.data of a session.open for the most agents, with the longest IDs.
func crowdedOpenData(id string) map[string]any {
	agents := make([]string, session.AgentsMax)
	for i := range agents {
		agents[i] = fmt.Sprintf("%0*d", session.AgentsBytesMax/session.AgentsMax, i)
	}
	d := fsmrig.OpenData(id, agents...)
	d["reason"] = strings.Repeat("\x01", session.ReasonBytesMax)
	return d
}

// openBranchedSession opens a crowded session, adds branches until it has [session.TipsMax] minus less tips, and
// returns the tips.
func openBranchedSession(r *fsmrig.Rig, a *fsmtest.Sender, id string, less int) []string {
	head := r.SubmitExpect(pci.Success, a.Sign("session.open", crowdedOpenData(id), "")).Head
	for _, state := range []string{"active", "computing"} {
		head = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, state), head)).Head
	}
	tips := []string{head}
	for i := range session.TipsMax - 1 - less {
		tips = append(tips, r.SubmitExpect(pci.Success, a.Sign("session.branch", map[string]any{"session": id, "name": fmt.Sprintf("b%d", i)}, head)).Head)
	}
	return tips
}

func costliestProofs() []costliestProof {
	step := func(state string, more ...any) func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
		return func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
			states := []string{}
			if state == "computing" {
				states = append(states, "active")
			}
			head := r.OpenAndAdvanceSession(a, id, states...).Head
			return a.Sign("session.transition", fsmtest.Transition(id, state, more...), head)
		}
	}

	deep := any(1)
	for range pci.DepthMax - 4 {
		deep = []any{deep}
	}

	return []costliestProof{
		{name: "an ordinary step", signProof: step("active")},
		{name: "session.open", bytes: sessionBytes, signProof: func(_ *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
			return a.Sign("session.open", crowdedOpenData(id), "")
		}},
		{name: "longest text", signProof: step("computing", "input", strings.Repeat("x y", 14<<10))},
		{name: "most characters", signProof: step("computing", "input", distinctRunes(14<<10))},
		{name: "deepest input", signProof: step("computing", "input", slices.Repeat([]any{deep}, 700))},
		{
			name:      "longest numbers",
			signProof: step("computing", "input", slices.Repeat([]any{2.2250738585072011e-308}, 1800)),
		},
		{
			name:         "most rules and effects",
			constitution: withMostRules,
			signProof:    step("computing", "effects", mostEffects()),
		},
		{name: "session.branch", bytes: sessionBytes, signProof: func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
			return a.Sign("session.branch", map[string]any{"session": id, "name": strings.Repeat("n", session.NameBytesMax)}, openBranchedSession(r, a, id, 1)[0])
		}},
		{name: "session.merge", bytes: sessionBytes, signProof: func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
			tips := openBranchedSession(r, a, id, 0)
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
			signProof: func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
				path := []string{r.SubmitExpect(pci.Success, a.Sign("session.open", crowdedOpenData(id), "")).Head}
				for i := range rollbackSteps {
					path = append(path, r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, []string{"active", "suspended", "resumed"}[i%3]), path[i])).Head)
				}
				return a.Sign("session.rollback", map[string]any{"session": id, "ancestor": path[0], "reason": "r"}, path[len(path)-1])
			},
		},
		{
			name:   "session.rollback over merges",
			reads:  2*rollbackSteps + usualReads,
			packed: rollbackMerges + usualPacked,
			signProof: func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
				first := r.OpenAndAdvanceSession(a, id, "active", "computing").Head
				head := first
				for i := range rollbackMerges - 2 { // their branches are steps too
					branch := r.SubmitExpect(pci.Success, a.Sign("session.branch", map[string]any{"session": id, "name": fmt.Sprint("b", i)}, head)).Head
					head = r.SubmitExpect(pci.Success, a.Sign("session.merge", map[string]any{"session": id, "heads": []any{head, branch}}, head)).Head
				}
				return a.Sign("session.rollback", map[string]any{"session": id, "ancestor": first, "reason": "r"}, head)
			},
		},
		{name: "a retry", signProof: func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
			env := step("active")(r, a, id)
			r.SubmitExpect(pci.Success, env)
			return env
		}},
		{name: "approval.grant", bytes: 15 << 10, signProof: func(r *fsmrig.Rig, a *fsmtest.Sender, id string) *pci.Envelope {
			approver := r.RegisterOwnedAgent(strings.Repeat("o", 256-len(id))+id, "acme", true)
			next := func(call int) *pci.Envelope {
				return approver.Sign("approval.grant", fsmrig.ApprovalData(a.AgentID, call, r.Now+fsmrig.Day, true), "", withNonce(id, call))
			}
			for i := range approvals.PerAccountMax {
				r.SubmitExpect(pci.Success, next(i))
			}
			return next(99)
		}},
		{
			name:         "market.buy",
			reads:        2*market.LicensesMax + usualReads,
			constitution: fsmtest.Market,
			signProof: func(r *fsmrig.Rig, _ *fsmtest.Sender, id string) *pci.Envelope {
				buyer, seller := r.RegisterTrader("buyer-of-"+id), r.RegisterTrader("seller-of-"+id)
				r.SubmitExpect(pci.Success, seller.FundProof(1000*fsmrig.Credit))
				r.SubmitExpect(pci.Success, buyer.FundProof(1000*fsmrig.Credit))
				license := int64(0)
				for range market.LicensesMax - 1 {
					license = *r.SubmitExpect(pci.Success, seller.IssueProof("cpu", 6, fsmrig.Credit)).Market.License // above the floor
					r.SubmitExpect(pci.Success, buyer.IssueProof("cpu", 1, fsmrig.Credit))
				}
				return buyer.BuyProof(license, 10*fsmrig.Credit, fsmrig.Credit)
			},
		},
		{name: "agent.register", signProof: func(r *fsmrig.Rig, _ *fsmtest.Sender, id string) *pci.Envelope {
			long := id + strings.Repeat("\"", 250-len(id))
			return r.Fed.Operator("a", r.Now).Sign("agent.register", fsmrig.RegisterData(long, fsmrig.HexKey(id), long), "", withNonce(id, 0))
		}},
		{name: "pattern.elevate", signProof: func(_ *fsmrig.Rig, a *fsmtest.Sender, _ string) *pci.Envelope {
			return a.Sign("pattern.elevate", fsmrig.PatternData("name", strings.Repeat("n", pattern.NameBytesMax), "statement", strings.Repeat("\x01", pattern.StatementBytesMax)), "")
		}},
	}
}

// withNonce gives an operator's proof a nonce of its own.
func withNonce(id string, n int) func(*pci.Draft) {
	return func(d *pci.Draft) { d.Nonce = fsmtest.Key(fmt.Sprintf("%s %d", id, n)).Seed() }
}

// newRig returns a region on a store, and the agent that will send the proof.
func (c *costliestProof) newRig(t testing.TB, st store.Store) (*fsmrig.Rig, *fsmtest.Sender) {
	con := c.constitution
	if con == nil {
		con = fsmtest.DefaultRules
	}
	r := &fsmrig.Rig{T: t, Fed: fsmtest.New(1, 1, con, fsmtest.Lenient), Store: st, Now: fsmrig.Start}
	r.OpenMachine()
	r.Apply(fsm.EncodeGenesis(r.Now, r.Fed.Document.Canonical()))
	alice := r.RegisterAttendedAgent("alice")
	return r, alice
}

// TestCost_OfCostliestProofsIsBounded counts the reads and writes of the most expensive proof of each kind.
func TestCost_OfCostliestProofsIsBounded(t *testing.T) {
	for _, w := range costliestProofs() {
		t.Run(w.name, func(t *testing.T) {
			st := &meteredStore{Store: store.NewMemory()}
			r, a := w.newRig(t, st)
			env := w.signProof(r, a, "s")
			r.OpenMachine() // so that nothing is in memory
			c := st.measure(func() { r.SubmitExpect(pci.Success, env) })
			if most := cmp.Or(w.packed, usualPacked); st.packed > most {
				t.Errorf("it reads %d records that may be packed, want at most %d", st.packed, most)
			}

			c.bytes -= len(env.Canonical())
			t.Logf("%d reads, %d records written with %d bytes beside the envelope of %d",
				c.reads+c.scanned, c.writes, c.bytes, len(env.Canonical()))
			if reads, bytes := cmp.Or(w.reads, usualReads), cmp.Or(w.bytes, usualBytes); c.reads+c.scanned > reads || c.writes > usualWrites || c.bytes > bytes {
				t.Errorf("at most %d reads, %d records and %d bytes are allowed", reads, usualWrites, bytes)
			}
		})
	}
}

// BenchmarkCostliestProofs prints the time of Apply for each of them: `go test ./fsm -run ^$ -bench CostliestProofs
// -benchtime 50x`.
func BenchmarkCostliestProofs(b *testing.B) {
	for _, c := range costliestProofs() {
		b.Run(strings.ReplaceAll(c.name, " ", "-"), func(b *testing.B) {
			r, a := c.newRig(b, store.NewMemory())
			for n := 0; b.Loop(); n++ {
				b.StopTimer()
				env := c.signProof(r, a, fmt.Sprintf("s%d", n))
				b.StartTimer()
				r.SubmitExpect(pci.Success, env)
			}
		})
	}
}

// growingLedger is a ledger with one proof for each second of log time. Each proof has its own session.
type growingLedger struct {
	*fsmrig.Rig
	meter  *meteredStore
	agents []*fsmtest.Sender
	opened int
}

func (g *growingLedger) openProof() *pci.Envelope {
	a := g.agents[g.opened%len(g.agents)]
	a.NowMillis = g.Now
	g.opened++
	return a.Sign("session.open", fsmrig.OpenData(fmt.Sprintf("s%d", g.opened)), "")
}

func (g *growingLedger) fill(until int64) {
	for g.Size() < until {
		g.Now += 1000
		g.SubmitExpect(pci.Success, g.openProof())
		if g.Size()%100 == 0 {
			g.SealAndCertify()
		}
	}
	g.SealAndCertify()
}

// measureCosts returns the costs of the frequent operations at the ledger's current size.
func (g *growingLedger) measureCosts() map[string]cost {
	proofs := func() {
		for range 16 {
			g.Now += 1000
			g.SubmitExpect(pci.Success, g.openProof())
		}
	}

	costs := map[string]cost{"proofs": g.meter.measure(proofs), "a seal and its certificate": g.meter.measure(g.SealAndCertify)}
	if err := g.Machine.Close(); err != nil {
		g.T.Fatal(err)
	}

	start := g.meter.measure(g.Rig.OpenMachine)
	start.scanned -= int(g.Size()) // its rows, which are read once for the names
	costs["to start"] = start
	costs["a receipt and a session"] = g.meter.measure(func() {
		v := g.View()
		e, err := v.Entry(g.Size() / 2)
		if err != nil || e.Envelope == nil {
			g.T.Fatalf("%+v, %v", e, err)
		}
		if _, err := v.Receipt(e.Envelope.Digest()); err != nil {
			g.T.Fatal(err)
		}
		if _, err := v.Session(fmt.Sprintf("s%d", g.opened)); err != nil {
			g.T.Fatal(err)
		}
	})

	return costs
}

// TestCost_DoesNotGrowWithLedger: with ten times as many entries and sessions, frequent operations must not read or
// write ten times as much. They may only pay for the depth of two trees, which have three more levels.
func TestCost_DoesNotGrowWithLedger(t *testing.T) {
	const small, large, levels = 600, 6000, 2.0
	g := &growingLedger{meter: &meteredStore{Store: store.NewMemory()}}
	g.Rig = &fsmrig.Rig{T: t, Fed: fsmtest.New(1, 1, fsmtest.OpenRegistration), Store: g.meter, Now: fsmrig.Start}
	g.Rig.OpenMachine()
	g.Apply(fsm.EncodeGenesis(g.Now, g.Fed.Document.Canonical()))
	for i := range 8 {
		g.agents = append(g.agents, g.Fed.Agent(fmt.Sprintf("agent-%d", i), g.Now))
	}

	g.fill(small)
	before := g.measureCosts()
	g.fill(large)
	after := g.measureCosts()
	for what, b := range before {
		a := after[what]
		t.Logf("%s: %+v with %d entries, %+v with %d", what, b, small, a, large)
		for _, n := range [][2]int{{b.reads, a.reads}, {b.scanned, a.scanned}, {b.writes, a.writes}, {b.bytes, a.bytes}} {
			if float64(n[1]) > levels*float64(n[0])+8 {
				t.Errorf("%s: %+v with %d entries, %+v with %d", what, b, small, a, large)
			}
		}
		if a.reads == 0 {
			t.Errorf("%s: nothing was read: the test does not test", what)
		}
	}
}
