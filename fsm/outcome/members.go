package outcome

import (
	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fate"
	"github.com/bizra/bizra/fsm/market"
	"github.com/bizra/bizra/fsm/ntu"
	"github.com/bizra/bizra/fsm/session"
	"github.com/bizra/bizra/pci"
)

// Limits of what an entry may hold.
const (
	hashTextBytes = 64
	reasonMax     = 64
	ruleBytesMax  = 72 // with its layer
	trialsMax     = 64 // of the federation's and the region's layer
	nameMax       = 16
	gapsMax       = 32 // the scores have fewer parts
	// tradeLicensesMax is the most licenses that a market action can end: all those of the two owners that it changes.
	tradeLicensesMax = 2 * market.LicensesMax
)

// Fields reads or writes the outcome of an entry of kind proof. In a region without a market, it has no fields about
// one.
func (p *Proof) Fields(fields *pci.Fields) {
	pci.Nullable(fields, "agent", &p.Agent, (*AgentStatus).fields)
	pci.Optional(fields, "beyond", &p.Beyond, func(b *Beyond, fields *pci.Fields) {
		fields.Int("limit", &b.Limit)
		fields.Int("value", &b.Value)
	})
	pci.Nullable(fields, "budget", &p.Budget, (*Budget).fields)
	code := int64(p.Code)
	fields.Int("code", &code)
	if code < 0 || code > 104 {
		fields.Fault("outcome.code %d is not a reject code", code)
		code = 0
	}

	// Only reading may assign, because other goroutines use an outcome while it is written.
	if fields.Has("code") {
		p.Code = pci.Code(code)
	}

	pci.Nullable(fields, "fate", &p.Fate, scoreDecisionFields)
	fields.Text("head", &p.Head, hashTextBytes)
	pci.Optional(fields, "market", &p.Market, (*Trade).fields)
	pci.Nullable(fields, "ntu", &p.NTU, ntuFields)
	fields.Text("reason", &p.Reason, reasonMax)
	fields.Text("record", &p.Record, hashTextBytes)
	pci.Nullable(fields, "ruling", &p.Ruling, (*RuleDecision).fields)
	fields.Text("session", &p.Session, session.IDBytesMax)
	fields.Text("state", &p.State, nameMax)
	pci.Optional(fields, "targets", &p.Targets, (*Rating).fields)
	if len(p.Trials) > 0 || fields.Has("trials") {
		fields.Texts("trials", &p.Trials, trialsMax, ruleBytesMax)
	}
	pci.Optional(fields, "unlicensed", &p.Unlicensed, (*Unlicensed).fields)
}

func (r *Rating) fields(m *pci.Fields) {
	m.Float("measured_snr", &r.MeasuredSNR)
	m.Int("noise", &r.Noise)
	m.Int("signal", &r.Signal)
}

func (s *AgentStatus) fields(m *pci.Fields) {
	m.Token("breaker", &s.Breaker)
	m.Float("claim_max", &s.ClaimMax)
	m.Int("enough_at", (*int64)(&s.EnoughFrom))
	m.Int("outcomes", &s.Outcomes)
	m.Float("pass_rate", &s.PassRate)
	m.Float("reputation", &s.Reputation)
	m.Int("until", (*int64)(&s.Until))
}

func (b *Budget) fields(m *pci.Fields) {
	pci.Nullable(m, "allocated", &b.Allocated, allocationFields)
	m.Object("left", func(m *pci.Fields) {
		m.Int("depth", &b.Left.Depth)
		m.Int("iterations", &b.Left.Iterations)
		m.Int("time_ms", &b.Left.TimeMillis)
		m.Int("tokens", &b.Left.Tokens)
		m.Int("tracks", &b.Left.Tracks)
	})

	pci.Nullable(m, "over", &b.Over, func(o *BudgetOver, m *pci.Fields) {
		m.Int("asked", &o.Asked)
		m.Int("left", &o.Left)
		m.Text("part", &o.Part, nameMax)
	})

	m.Token("task", &b.Task)
	m.Token("tier", &b.Tier)
}

func allocationFields(a *budget.Allocation, m *pci.Fields) {
	m.Float("complexity", &a.Complexity)
	m.Float("confidence", &a.Confidence)
	m.Int("depth", &a.Depth)
	m.Bool("extended_thinking", &a.ExtendedThinking)
	m.Int("iterations", &a.Iterations)
	window := int64(a.NTUWindow)
	m.Int("ntu_window", &window)
	if m.Has("ntu_window") { // m reads
		a.NTUWindow = int(window)
	}
	m.Token("task", &a.Task)
	m.Token("tier", &a.Tier)
	m.Int("time_ms", &a.TimeMillis)
	m.Float("time_seconds", &a.TimeSeconds)
	m.Int("tokens", &a.Tokens)
	m.Int("tracks", &a.Tracks)
}

func scoreDecisionFields(v *fate.ScoreDecision, m *pci.Fields) {
	m.Float("composite", &v.Composite)
	pci.List(m, "gaps", &v.Gaps, gapsMax, func(g *fate.Gap, m *pci.Fields) {
		m.Float("composite", &g.Composite)
		m.Token("dimension", &g.Dimension)
		m.Float("gain", &g.Gain)
		m.Float("least", &g.Least)
		m.Bool("missing", &g.Missing)
		m.Text("part", (*string)(&g.Part), 32)
		m.Bool("required", &g.Required)
		m.Texts("words", &g.Words, gapWordsMax, gapWordBytesMax)
	})

	m.Bool("passed", &v.Passed)
	m.Object("scores", func(m *pci.Fields) {
		m.Float("accountability", &v.Scores.Accountability)
		m.Float("ethics", &v.Scores.Ethics)
		m.Float("fidelity", &v.Scores.Fidelity)
		m.Float("transparency", &v.Scores.Transparency)
	})

	m.Float("threshold", &v.Threshold)
	m.Token("weakest", &v.Weakest)
}

func ntuFields(s *ntu.State, m *pci.Fields) {
	m.Float("belief", &s.Belief)
	m.Float("entropy", &s.Entropy)
	m.Float("potential", &s.Potential)
}

func (r *RuleDecision) fields(m *pci.Fields) {
	pci.Optional(m, "above", &r.Above, func(e *Excess, m *pci.Fields) {
		m.NullableInt("asked", &e.Asked)
		m.Int("limit", &e.Limit)
		m.Int("resets", (*int64)(&e.Resets))
		m.Text("sum", &e.Sum, effect.ArgumentBytesMax)
		m.Int("used", &e.Used)
	})

	m.Text("approval", &r.Approval, nameMax)
	if r.ApprovedBy != "" || m.Has("approved_by") {
		m.Text("approved_by", &r.ApprovedBy, market.OwnerBytesMax)
	}
	m.Text("approver", &r.Approver, pci.AgentIDBytesMax)
	m.Text("decision", (*string)(&r.Verdict), nameMax)
	if r.Effect != (effect.Effect{}) || m.Has("effect") {
		m.Object("effect", func(m *pci.Fields) { EffectFields(&r.Effect, m) })
		if err := r.Effect.Validate(); err != nil {
			m.Fault("outcome.ruling.effect: %v", err)
		}
	}
	if r.Expires != 0 || m.Has("expires") {
		m.Int("expires", (*int64)(&r.Expires))
	}
	m.Text("rule", &r.Rule, ruleBytesMax)
}

// EffectFields reads or writes an effect in an outcome. Unlike an effect in a proof, it has every field but an
// empty origin.
func EffectFields(e *effect.Effect, m *pci.Fields) {
	m.Text("does", (*string)(&e.Does), nameMax)
	labelsField(&e.Labels, m)
	m.Bool("lost", &e.Lost)
	if e.Origin != "" || m.Has("origin") {
		m.Text("origin", (*string)(&e.Origin), nameMax)
	}
	m.Text("what", (*string)(&e.What), nameMax)
	m.Text("where", (*string)(&e.Where), nameMax)
	m.Bool("whole", &e.Whole)
}

func labelsField(labels *effect.Labels, m *pci.Fields) {
	names := labels.Names()
	m.Texts("labels", &names, effect.LabelsMax, effect.LabelBytesMax)
	if !m.Has("labels") { // m writes
		return
	}

	read, err := effect.ParseLabels(names)
	if err != nil {
		m.Fault("outcome.ruling.effect: %v", err)
	}
	*labels = read
}

func (t *Trade) fields(m *pci.Fields) {
	m.Ints("lapsed", &t.Lapsed, tradeLicensesMax)
	m.NullableInt("license", &t.License)
	m.Int("paid_micro", &t.Paid)
	m.Ints("revoked", &t.Revoked, tradeLicensesMax)
	m.Int("tax_micro", &t.Tax)
}

func (u *Unlicensed) fields(m *pci.Fields) {
	m.Int("asked", &u.Asked)
	m.Int("held", &u.Held)
	m.Text("owner", &u.Owner, pci.AgentIDBytesMax)
	m.Int("reserved", &u.Reserved)
	m.Token("resource", &u.Resource)
}

// Fields reads or writes the outcome of an entry of kind epoch.
func (e *Epoch) Fields(m *pci.Fields) {
	m.Int("declared_micro", &e.Declared)
	m.Int("each_micro", &e.Each)
	m.Int("epochs", &e.Epochs)
	m.Int("freed", &e.Freed)
	m.Int("gini_after_ppm", &e.GiniAfter)
	m.Int("gini_before_ppm", &e.GiniBefore)
	m.Int("holders", &e.Holders)
	m.Int("holdings_gini_ppm", &e.HoldingsGini)
	m.Int("lapsed", &e.Lapsed)
	m.Int("number", &e.Number)
	m.Int("paid_micro", &e.PaidOut)
	m.Int("pot_micro", &e.Pot)
	m.Int("revoked", &e.Revoked)
	m.Int("tax_micro", &e.Tax)
	m.Int("treasury_micro", &e.Treasury)
}

// Limits of [fate.Gap.Words] in an entry.
const (
	gapWordsMax     = 512
	gapWordBytesMax = 2048
)
