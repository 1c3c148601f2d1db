package outcome

import (
	"crypto/sha256"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
)

// Limits on the contents of an entry.
const (
	hashHexBytes   = 64
	reasonBytesMax = 64
	ruleBytesMax   = 72 // including the layer prefix
	auditRulesMax  = 64 // audit-mode rules in the federation and region layers together
	tokenBytesMax  = 16
	// tradeLicensesMax is the maximum number of licenses that one market action can end: all licenses of the two
	// accounts that it settles.
	tradeLicensesMax = 2 * market.LicensesMax
)

// Fields reads or writes the outcome of a proof in its ledger entry, in canonical order. [Details] describes the
// fields. An optional field is written if it is set, and read if it is present. Market fields are omitted in a region
// without a market.
func (p *Proof) Fields(fields *pci.Fields) {
	effectsField(fields, "added", &p.Added, effect.Max+1)
	pci.Nullable(fields, "agent", &p.Agent, (*AgentStatus).fields)
	if len(p.AuditRules) > 0 || fields.Has("audit_rules") {
		fields.Texts("audit_rules", &p.AuditRules, auditRulesMax, ruleBytesMax)
	}
	pci.Optional(fields, "beyond", &p.Beyond, func(b *Overrun, fields *pci.Fields) {
		fields.Int("limit", &b.Limit)
		fields.Int("value", &b.Value)
	})
	pci.Nullable(fields, "budget", &p.Budget, (*Budget).fields)
	code := int64(p.Code)
	fields.Int("code", &code)

	// 104 is the highest code, pci.RejectADLDustAmount.
	if code < 0 || code > 104 {
		fields.Failf("outcome.code %d is not a reject code", code)
		code = 0
	}

	// Has is true only when reading. Assigning while writing would be a data race, because other goroutines read the
	// outcome concurrently.
	if fields.Has("code") {
		p.Code = pci.Code(code)
	}

	if p.Ends != 0 || fields.Has("ends") {
		fields.Int("ends", &p.Ends)
	}
	pci.Nullable(fields, "fate", &p.Fate, fateDecisionFields)
	if p.From != "" || fields.Has("from") {
		fields.Text("from", &p.From, tokenBytesMax)
	}
	fields.Text("head", &p.Head, hashHexBytes)
	pci.Optional(fields, "market", &p.Market, (*Trade).fields)
	pci.Nullable(fields, "ntu", &p.NTU, ntuFields)
	fields.Text("reason", &p.Reason, reasonBytesMax)
	fields.Text("record", &p.Record, hashHexBytes)
	if p.Repeats != 0 || fields.Has("repeats") {
		fields.Int("repeats", &p.Repeats)
	}
	if p.Retries != 0 || fields.Has("retries") {
		fields.Int("retries", &p.Retries)
	}
	pci.Nullable(fields, "ruling", &p.Ruling, (*RuleDecision).fields)
	fields.Text("session", &p.Session, session.IDBytesMax)
	fields.Text("state", &p.State, tokenBytesMax)
	pci.Optional(fields, "targets", &p.Targets, (*Rating).fields)
	pci.Optional(fields, "unlicensed", &p.Unlicensed, (*Unlicensed).fields)
	if p.Verdict != "" || fields.Has("verdict") {
		fields.Text("verdict", (*string)(&p.Verdict), tokenBytesMax)
		if !p.Verdict.Valid() {
			fields.Failf("outcome.verdict %q is not a verdict", p.Verdict)
		}
	}
}

// fields reads or writes a call's signal-to-noise ratio in a ledger entry, with the number of its targets from
// untrusted input (noise) and of the others (signal).
func (r *Rating) fields(m *pci.Fields) {
	m.Float("measured_snr", &r.MeasuredSNR)
	m.Int("noise", &r.Noise)
	m.Int("signal", &r.Signal)
}

// fields reads or writes an agent's name, owner, reputation and circuit breaker in a ledger entry. Closes is when an
// open breaker will close. It omits Until, the end of an exhausted quota, which is set only for denials that get no
// entry.
func (s *AgentStatus) fields(m *pci.Fields) {
	m.Token("breaker", &s.Breaker)
	if s.Closes != 0 || m.Has("closes") {
		m.Int("closes", (*int64)(&s.Closes))
	}
	if s.Name != "" || m.Has("name") {
		m.Text("name", &s.Name, pci.AgentIDBytesMax)
	}
	m.Text("owner", &s.Owner, market.OwnerBytesMax)
	m.Float("reputation", &s.Reputation)
}

// fields reads or writes a session's budget in a ledger entry: the tool calls so far, their limit, and the tier that
// sets it.
func (b *Budget) fields(m *pci.Fields) {
	m.Int("calls", &b.Calls)
	m.Int("limit", &b.Limit)
	m.Token("tier", &b.Tier)
}

// fateDecisionFields reads or writes a tool call's four FATE scores in a ledger entry, with their product (composite)
// and whether it reached the threshold.
func fateDecisionFields(d *fate.Decision, m *pci.Fields) {
	m.Float("composite", &d.Composite)
	m.Bool("passed", &d.Passed)
	m.Object("scores", func(m *pci.Fields) {
		scoreField(m, "accountability", &d.Scores.Accountability)
		scoreField(m, "ethics", &d.Scores.Ethics)
		scoreField(m, "fidelity", &d.Scores.Fidelity)
		scoreField(m, "transparency", &d.Scores.Transparency)
	})
	m.Float("threshold", &d.Threshold)
}

// scoreField reads or writes one of a tool call's scores as the named object, with who established it and why. An
// unmeasured value is null.
func scoreField(m *pci.Fields, name string, score *fate.Score) {
	m.Object(name, func(m *pci.Fields) {
		m.Token("by", &score.By)
		m.Text("reason", (*string)(&score.Reason), reasonBytesMax)
		m.FloatOrNull("score", (*float64)(&score.Value), float64(fate.NotMeasured))
	})
}

// ntuFields reads or writes the three values by which a session's NTU, a sliding-window filter, summarizes its reported
// results.
func ntuFields(s *ntu.State, m *pci.Fields) {
	m.Float("belief", &s.Belief)
	m.Float("entropy", &s.Entropy)
	m.Float("potential", &s.Potential)
}

// fields reads or writes the "ruling" of a ledger entry: the rule that decided a tool call, any limit that the call
// exceeded ("above"), and its approval. The fields approval, approver, decision and rule are always present, and the
// others only if set.
func (r *RuleDecision) fields(fields *pci.Fields) {
	pci.Optional(fields, "above", &r.Above, func(e *Excess, fields *pci.Fields) {
		if e.Across != "" || fields.Has("across") {
			fields.Text("across", (*string)(&e.Across), tokenBytesMax)
		}
		fields.NullableInt("asked", &e.Asked)
		if e.Each != "" || fields.Has("each") {
			fields.Text("each", &e.Each, effect.EachMax*(effect.ArgumentBytesMax+1))
		}
		fields.Int("limit", &e.Limit)
		if e.LostKey != "" || fields.Has("lost_key") {
			fields.Text("lost_key", &e.LostKey, 2*sha256.Size)
		}
		fields.Int("resets", (*int64)(&e.Resets))
		fields.Text("sum", &e.Sum, effect.ArgumentBytesMax)
		fields.Int("used", &e.Used)
	})

	if len(r.Also) > 0 || fields.Has("also") {
		pci.List(fields, "also", &r.Also, effect.ApproversMax-1, func(s *Signature, fields *pci.Fields) {
			fields.Text("approved_by", &s.ApprovedBy, market.OwnerBytesMax)
			fields.Int("grant", &s.Grant)
		})
	}

	fields.Text("approval", &r.Approval, tokenBytesMax)
	if r.ApprovedBy != "" || fields.Has("approved_by") {
		fields.Text("approved_by", &r.ApprovedBy, market.OwnerBytesMax)
	}
	fields.Text("approver", &r.Approver, pci.AgentIDBytesMax)
	if r.Conflict != "" || fields.Has("conflict") {
		fields.Text("conflict", &r.Conflict, ruleBytesMax)
	}
	fields.Text("decision", (*string)(&r.Verdict), tokenBytesMax)
	if r.Effect != (effect.Effect{}) || fields.Has("effect") {
		fields.Object("effect", func(fields *pci.Fields) { EffectFields(&r.Effect, fields) })
		if err := r.Effect.Validate(); err != nil && !fields.IsOpen() {
			fields.Failf("outcome.ruling.effect: %v", err)
		}
	}
	if r.Expires != 0 || fields.Has("expires") {
		fields.Int("expires", (*int64)(&r.Expires))
	}
	if r.Grant != 0 || fields.Has("grant") {
		fields.Int("grant", &r.Grant)
	}
	if len(r.OtherRules) > 0 || fields.Has("other_rules") {
		fields.Texts("other_rules", &r.OtherRules, OtherRulesMax, ruleBytesMax)
	}
	if r.Request != 0 || fields.Has("request") {
		fields.Int("request", &r.Request)
	}
	fields.Text("rule", &r.Rule, ruleBytesMax)
}

// EffectFields reads or writes an effect, one thing that a tool call does, in an entry's outcome. Unlike an effect in a
// proof, it includes every field except an empty origin.
func EffectFields(e *effect.Effect, m *pci.Fields) {
	m.Text("does", (*string)(&e.Does), tokenBytesMax)
	labelsField(&e.Labels, m)
	m.Bool("lost", &e.Lost)
	if e.TargetOrigin != "" || m.Has("origin") {
		m.Text("origin", (*string)(&e.TargetOrigin), tokenBytesMax)
	}
	m.Text("what", (*string)(&e.What), tokenBytesMax)
	m.Text("where", (*string)(&e.Where), tokenBytesMax)
	m.Bool("whole", &e.Whole)
}

// labelsField reads or writes an effect's labels as an array of names. When reading, they must be valid, sorted and
// unique.
func labelsField(labels *effect.Labels, m *pci.Fields) {
	names := labels.Names()
	m.Texts("labels", &names, effect.LabelsMax, effect.LabelBytesMax)
	if !m.Has("labels") { // always true when writing, which must not modify labels
		return
	}

	parsed, err := effect.ParseLabels(names)
	if err != nil {
		m.Failf("outcome.ruling.effect: %v", err)
	}
	*labels = parsed
}

// fields reads or writes the result of a market action in a ledger entry: the license, the payment and the tax in
// micro-credits, and the licenses that had lapsed or were revoked.
func (t *Trade) fields(m *pci.Fields) {
	m.Ints("lapsed", &t.Lapsed, tradeLicensesMax)
	m.NullableInt("license", &t.License)
	m.Int("paid_micro", &t.Paid)
	m.Ints("revoked", &t.Revoked, tradeLicensesMax)
	m.Int("tax_micro", &t.Tax)
}

// fields reads or writes why a call was denied a compute resource: the units that it asked for, those that its owner
// holds licenses for, and those that other calls have reserved.
func (u *Unlicensed) fields(m *pci.Fields) {
	m.Int("asked", &u.Asked)
	m.Int("held", &u.Held)
	m.Text("owner", &u.Owner, pci.AgentIDBytesMax)
	m.Int("reserved", &u.Reserved)
	m.Token("resource", &u.Resource)
}

// Fields reads or writes the outcome of an epoch entry, the hourly settlement of the compute market. Amounts are in
// micro-credits, and the Gini coefficient in millionths (ppm).
func (e *Epoch) Fields(m *pci.Fields) {
	m.Int("declared_micro", &e.Declared)
	m.Int("each_micro", &e.Each)
	m.Int("epochs", &e.Epochs)
	m.Int("gini_ppm", &e.Gini)
	m.Int("holders", &e.Holders)
	m.Int("lapsed", &e.Lapsed)
	m.Int("number", &e.Number)
	m.Int("paid_micro", &e.PaidOut)
	m.Int("pot_micro", &e.Pot)
	m.Int("revoked", &e.Revoked)
	m.Int("tax_micro", &e.Tax)
	m.Int("treasury_micro", &e.Treasury)
}
