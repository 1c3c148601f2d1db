package fsm

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// The constitution's rules judge transitions into computing, because an agent's tool calls are such transitions. The
// cost is bounded: a few comparisons for each signed or added effect and each of constitution.RulesMax rules.

// claimedApproval is data.approval of a transition.
type claimedApproval struct {
	click bool // a person approved the call in the agent CLI
	given bool // the state has a signed approval, for call
	call  [32]byte
}

func readClaimedApproval(o *pci.Object) (c claimedApproval) {
	text := o.OptionalText("approval", 64)
	switch {
	case text == "" && !o.Has("approval"):
	case text == outcome.ApprovalClick:
		c.click = true
	default:
		c.given = true
		c.call = readCallID(o, "approval", text)
	}
	return c
}

func readCallID(o *pci.Object, name, text string) (call [32]byte) {
	if !pci.DecodeHex(call[:], text) {
		o.Failf("data.%s must be the id of a call, 64 lower-case hexadecimal digits", name)
	}
	return call
}

func readCleared(data *pci.Object) []string {
	if !data.Has("cleared") {
		return nil
	}

	cleared := data.Texts("cleared", 2*constitution.RulesMax, constitution.ConditionIDBytesMax)
	slices.Sort(cleared)
	return cleared
}

func (w *work) asCall(who *effect.Who) effect.Call {
	return effect.Call{Who: who, Tool: w.tool, Effects: w.effects}
}

// applyRules applies the rules to a call or a memory, and counts it toward their limits. It writes the deciding rule
// and the trials to out. It checks no approval.
func (w *work) applyRules(rules []effect.Rule, who *effect.Who, out *outcome.Details, count countFunc) effect.Verdict {
	exceeded := map[string]*outcome.Excess{}
	call := w.asCall(who)
	call.Clears = func(rule *effect.Rule) bool {
		_, found := slices.BinarySearch(w.cleared, rule.When.ID)
		return found
	}
	call.Fits = func(rule *effect.Rule) bool {
		exceeded[rule.Name] = count(rule)
		return exceeded[rule.Name] == nil
	}

	decision := effect.Decide(rules, call)
	w.forbidden = decision.Forbidden
	for _, i := range decision.Asking {
		w.asking = append(w.asking, &rules[i])
	}
	for _, i := range decision.Trials {
		out.Trials = append(out.Trials, rules[i].Name)
	}
	if decision.Verdict == effect.Allow {
		return effect.Allow
	}

	name := rules[decision.Rule].Name
	out.Ruling = &outcome.RuleDecision{Rule: name, Verdict: decision.Verdict, Above: exceeded[name]}
	if decision.Effect >= 0 {
		out.Ruling.Effect = w.effects[decision.Effect]
	}
	return decision.Verdict
}

// approved returns the ruling of work that has used a signed approval. r is that of the rules, or nil.
func (w *work) approved(r *outcome.RuleDecision, kind string, used *approval) *outcome.RuleDecision {
	if r == nil {
		r = &outcome.RuleDecision{Verdict: effect.Allow}
		if len(w.effects) > 0 {
			r.Effect = w.effects[0]
		}
	}

	r.Approval = kind
	r.Approver = used.Approver
	r.ApprovedBy = used.ApprovedBy
	return r
}

// ruleMessage returns the message of the rule that matched, "" if there is no such rule.
func ruleMessage(rules []effect.Rule, r *outcome.RuleDecision) string {
	if r == nil {
		return ""
	}
	return messagesOf(rules, []string{r.Rule})
}

// messagesOf joins the messages of the named rules, including FATE's built-in ones.
func messagesOf(rules []effect.Rule, names []string) string {
	var messages []string
	for _, list := range [][]effect.Rule{rules, {fate.BreakerRule(), fate.SNRRule()}} {
		for i := range list {
			if list[i].Message != "" && slices.Contains(names, list[i].Name) {
				messages = append(messages, list[i].Message)
			}
		}
	}
	return strings.Join(messages, " ")
}

// fromRules reports whether a denial comes from the rules or from an approval. Honest agents get such denials too.
func fromRules(reason string) bool {
	switch reason {
	case reasonFateRule, reasonEffectsState,
		outcome.ReasonRequestRejected, outcome.ReasonRequestExpired, outcome.ReasonRequestsFull,
		reasonApprovalNeeded, reasonApprovalUnknown, reasonApprovalExpired, reasonApprovalSpent, reasonApprovalDiffers:
		return true
	}
	return false
}
