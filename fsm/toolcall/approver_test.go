package toolcall_test

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

const (
	paymentRule    = "- {name: payment, ask: {what: money}}\n"
	mailRule       = "- {name: mail, ask: {what: message}, by: 'team:support'}\n"
	destroyRule    = "- {name: destroy, ask: {does: delete, what: service}}\n"
	productionRule = "- {name: production, ask: {label: production}, by: 'team:support'}\n"
	labels         = "labels: {production: [prod]}\n"
)

var (
	pays     = effect.Effect{Does: "send", What: "money", Where: "remote"}
	mails    = effect.Effect{Does: "send", What: "message", Where: "remote"}
	destroys = effect.Effect{Does: "delete", What: "service", Where: "remote"}
)

func labeled(e effect.Effect, label effect.Labels) effect.Effect {
	e.Labels = label
	return e
}

// describeRuling returns a call's verdict, and the rules that apply to it.
func describeRuling(receipt fsm.Receipt) []string {
	ruling := receipt.Ruling
	return append([]string{string(receipt.Verdict), ruling.Rule}, ruling.OtherRules...)
}

func TestApprover_IsNotChosenBySignedEffect(t *testing.T) {
	for name, c := range map[string]struct {
		rules, tool string
		signed      []effect.Effect
		analysis    *outcome.Analysis
		want        []string
	}{
		"no claim": {
			paymentRule + mailRule, "refund", nil, fsmrig.AnalysisOf(), []string{"held", "payment"},
		},
		"a claimed effect": {
			paymentRule + mailRule, "refund",
			[]effect.Effect{mails},
			fsmrig.AnalysisOf(),
			[]string{"denied", "payment", "mail"},
		},
		"a claimed label on a declared tool": {
			paymentRule + productionRule, "refund",
			[]effect.Effect{labeled(pays, "production")},
			fsmrig.AnalysisOf(pays),
			[]string{"denied", "payment", "production"},
		},
		"a claimed label on a guess": {
			paymentRule + productionRule, "wire",
			[]effect.Effect{labeled(pays, "production")},
			fsmrig.AnalysisOf(labeled(pays, effect.Guessed)),
			[]string{"denied", "payment", "production"},
		},
		"a rule that names the tool": {
			"- {name: wires, ask: {tool: wire}}\n" + mailRule, "wire",
			[]effect.Effect{mails},
			fsmrig.AnalysisOf(),
			[]string{"denied", "wires", "mail"},
		},
		"another effect beside a command's": {
			destroyRule + mailRule, "Bash",
			[]effect.Effect{mails},
			fsmrig.AnalysisOf(destroys),
			[]string{"denied", "destroy", "mail"},
		},
		"the label of a command's cluster": {
			destroyRule + productionRule, "Bash",
			[]effect.Effect{labeled(destroys, "production")},
			fsmrig.AnalysisOf(destroys),
			[]string{"held", "destroy", "production"},
		},
		"an effect that the leader confirms": {
			paymentRule + mailRule, "refund",
			[]effect.Effect{mails},
			fsmrig.AnalysisOf(mails),
			[]string{"held", "payment", "mail"},
		},
		"only claims": {
			destroyRule + mailRule, "Bash",
			[]effect.Effect{destroys, mails},
			fsmrig.AnalysisOf(fsmrig.RunsCode),
			[]string{"held", "destroy", "mail"},
		},
		"a private input": {
			destroyRule + mailRule, "Bash", []effect.Effect{destroys, mails}, nil, []string{"held", "destroy", "mail"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			caller := fsmrig.NewCaller(t, fsmrig.WithRules(c.rules+labels))
			fields := []any{"tool", c.tool, "request", fsmrig.RefundRequestData(1)}
			if c.signed != nil {
				fields = append(fields, "effects", fsmrig.EffectsData(effect.Normalize(c.signed)))
			}
			check.Equal(t, describeRuling(caller.Call(c.analysis, fields...)), c.want)
		})
	}
}

func TestApprover_IsNotChosenByUnclearedCondition(t *testing.T) {
	const rule = "- {name: vip, ask: {tool: '*'}, when: context.vip, by: 'team:support'}\n"
	caller := fsmrig.NewCaller(t, fsmrig.WithRules(paymentRule+rule))
	fields := []any{"tool", "refund", "request", fsmrig.RefundRequestData(1)}
	check.Equal(t, describeRuling(caller.Call(fsmrig.AnalysisOf(), fields...)), []string{"denied", "payment", "vip"})

	evaluated := fsmrig.AnalysisOf()
	evaluated.Held = []string{caller.Fed.Document.Constitution.Policy(nil).Rules[1].When.ID}
	check.Equal(t, describeRuling(caller.Call(evaluated, fields...)), []string{"held", "payment", "vip"})
}

func TestApprover_OfRepeatIsNotChosenBySender(t *testing.T) {
	const smallMailRule = "- {name: mail, ask: {what: message}, when: args.amount > 5, by: 'team:support'}\n"
	const ownerRule = "- {name: own, ask: {what: message}, by: owner}\n"
	const financeRule = "- {name: finance, ask: {what: money}, when: args.amount > 5, by: 'team:finance'}\n"

	for name, c := range map[string]struct {
		rule, tool string
		signed     effect.Effect // by the repeat
		want       []string
	}{
		"a team's rule holds it":          {mailRule, "refund", mails, []string{"denied", "mail", "repeat"}},
		"a team's rule only selects it":   {smallMailRule, "refund", mails, []string{"held", "repeat"}},
		"the owner's rule holds it":       {financeRule + ownerRule, "refund", mails, []string{"held", "finance", "own", "repeat"}},
		"only the sender knows of a bill": {financeRule, "settle", pays, []string{"held", "finance", "repeat"}},
	} {
		t.Run(name, func(t *testing.T) {
			caller := fsmrig.NewCaller(t, fsmrig.WithRules(c.rule))
			analysis := fsmrig.AnalysisOf()
			if id := caller.Fed.Document.Constitution.Policy(nil).Rules[0].When.ID; id != "" {
				analysis.Cleared = []string{id}
			}
			key := attachment.Digest{SHA256: fsmrig.AttachmentSum("key"), Length: 3}.Fields()
			fields := []any{"tool", c.tool, "meta", map[string]any{"key": key}}
			caller.MustAllow(analysis, append(fields, "effects", pays)...)

			repeat := caller.Call(analysis, append(fields, "effects", c.signed, "request", fsmrig.RefundRequestData(1))...)
			got := describeRuling(repeat)
			slices.Sort(got[1:])
			check.Equal(t, got, c.want)
		})
	}
}
