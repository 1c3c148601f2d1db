package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/guard/secret"
)

// Ruling is what the rules say about a call, and why.
type Ruling struct {
	Verdict       effect.Verdict
	Rule          string         // name of the rule that decided; "" if none did
	Message       string         // message of the rule, followed by Problem; may be ""
	Problem       string         // a sentence, if the rule applies because its condition or its limit failed
	Part          string         // part of the call that the rule matched
	Main          *effect.Effect // effect that the rule matched, otherwise the most severe one; nil without effects
	Policy        string         // hash of the constitution that decided
	ApprovalRules []*effect.Rule // of all layers; an approval must satisfy each

	// Forbidden says that a deny rule of the federation or the region applies, and not just a limit. Only that costs
	// reputation, because a stranger may have written a project's rules.
	Forbidden bool

	// Repeat is set if the region remembers the key of the call, and may hold it as a repeat; see [Ruling.Limits].
	Repeat *effect.Rule
	// KeylessRepeat is set if this machine holds the call as a repeat.
	KeylessRepeat *Repeat
	// LinkKey takes the place of a missing idempotency key, so that the region recognizes equal payments. The tool and
	// the bundle never get it, because the payments may be those of two customers.
	LinkKey string
	// IgnoresScope says that equal payments share one approval request across scopes, instead of a link key.
	IgnoresScope bool

	// ByAlias says that a rule applies under another name of the tool, so the region does not know of it.
	ByAlias bool

	// NeedsLicense says that the constitution declares a resource for the tool; see [Ruling.Limits].
	NeedsLicense bool

	// These come from the rules of the federation and the region alone, so they may go into a proof.
	Shared     effect.Verdict // what the region will say, if the call is within its limits
	Effects    []effect.Effect
	Cleared    []string         // IDs of the conditions that are false, sorted
	Amounts    map[string]int64 // the arguments that Counted adds up, in millionths
	Counted    []*effect.Rule   // toward whose limits the call counts
	AuditRules []*effect.Rule   // in audit mode, which would have denied or asked
	Sent       Disclosure
	Tier       budget.Tier // of the call's session

	// ClearedByTime says that the leader will evaluate a condition that is false now, but may hold by the time the call
	// is recorded.
	ClearedByTime bool

	Rating    origin.Rating  // must not leave the machine
	Targets   effect.Targets // its counts, for the proof
	RatingErr error          // of [Facts.Rate]; the verdict then lacks the rating, and must not be enforced

	Traced *origin.Call // as [Evaluator.Trace] returns it; only of a tool call

	// These are for the log on this machine.
	Project   string
	Findings  []guard.Finding
	Arguments map[string]any // of a tool call, without the words of memories
	Private   bool           // the call or its result may have the words of a memory

	// Keep says that the conditions of later calls may read this one. KeptArguments is what they see of its arguments,
	// as JSON, or "".
	Keep          bool
	KeptArguments string

	// Secrets has the values that a person could declare false alarms. For a model request, it is nil if there are too
	// many to list.
	Secrets []secret.Credential
}

// Reason explains a denial to the agent and the user.
func (r *Ruling) Reason() string {
	verb := "denies"
	if r.Verdict == effect.Ask {
		verb = "requires approval for"
	}
	part := "this call"
	if r.Part != "" {
		part = "`" + redact.OneLine(r.Part, redact.QuoteBytesMax) + "`"
	}
	return strings.TrimSpace(fmt.Sprintf("The rule %s %s %s. %s", r.Rule, verb, part, r.Explanation()))
}

// Limits of the explanation in an approval prompt.
const (
	targetsShownMax = 3
	targetBytesMax  = 80
	SourceBytesMax  = 120 // of the call whose result had a target
)

// Explanation returns the message of the rule, and says which targets came from which result. It quotes only the
// agent's own calls, never a result.
func (r *Ruling) Explanation() string {
	if r.Verdict == effect.Allow {
		return r.Message
	}

	// Only the alarm triggered the rule. Its message would be misleading, because no target is untrusted.
	if r.Rule == effect.OutsideRule && r.Rating.Alarm != "" && len(r.Rating.Noise) == 0 {
		return r.Rating.Alarm
	}
	return strings.TrimSpace(r.Message + " " + r.ExplainRating())
}

// ExplainRating says where the noisy targets of the call came from, or returns "".
func (r *Ruling) ExplainRating() string {
	sentences := []string{r.Rating.Alarm}
	noise := r.Rating.Noise
	for _, target := range noise[:min(len(noise), targetsShownMax)] {
		sentences = append(sentences, explainTarget(target, r.Rating.Incomplete))
	}
	if len(noise) > targetsShownMax {
		sentences = append(sentences, fmt.Sprintf("The call has %d such targets.", len(noise)))
	}

	sentences = slices.DeleteFunc(slices.Compact(sentences), func(text string) bool { return text == "" })
	return strings.Join(sentences, " ")
}

// explainTarget returns a sentence that says why a target is untrusted. incomplete says that bizra has missed part of
// the conversation's untrusted input.
func explainTarget(target origin.Target, incomplete bool) string {
	shown := redact.OneLine(target.Text, targetBytesMax)
	if target.Kind == origin.Name {
		shown = backquote(shown)
	}
	source := "an untrusted result"
	if target.Source != "" {
		source = "the result of " + backquote(redact.OneLine(target.Source, SourceBytesMax))
	}

	switch {
	case target.Kind == origin.Unrated:
		return "The call is too large to check all of its targets."
	case target.Provenance == origin.Prose && target.Kind == origin.Link:
		return shown + " did not come from you. It came from " + source + ", and this call may send data to it."
	case target.Provenance == origin.Prose:
		return shown + " did not come from you. It came from " + source + "."
	case incomplete:
		return shown + " did not come from you, and bizra could not retain all of the untrusted input that this " +
			"session has read."
	}
	return shown + " did not come from you or from any tool result, and this session has read untrusted input."
}

// backquote encloses text in backquotes, and replaces those inside it.
func backquote(text string) string { return "`" + strings.ReplaceAll(text, "`", "'") + "`" }

// ruleLicense takes the place of a rule's name for the License gate.
const ruleLicense = "market/license"

// Limits returns the rules whose limits the region must check before the call runs. A license and the check
// for a repeat are such limits too, so they appear as built-in rules without [effect.Rule.Above].
func (r *Ruling) Limits() []*effect.Rule {
	limits := slices.DeleteFunc(slices.Clone(r.Counted), func(rule *effect.Rule) bool { return rule.Audit })
	if r.Repeat != nil {
		limits = append(limits, r.Repeat)
	}
	if r.NeedsLicense {
		limits = append(limits, &effect.Rule{
			Name:     ruleLicense,
			Decision: effect.Deny,
			Message:  "The tool requires a license, which limits how many calls can run at once.",
		})
	}
	return limits
}

// RegionalRules returns the rules that need the region: those that require approval, and the limits.
func (r *Ruling) RegionalRules() []*effect.Rule { return slices.Concat(r.ApprovalRules, r.Limits()) }

// MayNeedApproval reports whether a rule requires an approval, now or once its limit is reached.
func (r *Ruling) MayNeedApproval() bool {
	asks := func(rule *effect.Rule) bool { return rule.Decision == effect.Ask }
	return len(r.ApprovalRules) > 0 || slices.ContainsFunc(r.Limits(), asks)
}

// ApproverTeam returns the team whose signature a rule may demand, or "".
func (r *Ruling) ApproverTeam() string {
	for _, rule := range r.RegionalRules() {
		// The team that would approve a repeat has no say in a first attempt.
		if rule == r.Repeat && rule.Name != r.Rule {
			continue
		}
		if team := rule.ApproverTeam(); team != "" {
			return team
		}
	}
	return ""
}

// LongestWait returns how long the call may wait for a person, but at least a day.
func (r *Ruling) LongestWait() time.Duration {
	millis := effect.Day.Millis()
	for _, rule := range r.RegionalRules() {
		millis = max(millis, rule.WaitMillis())
	}
	return time.Duration(millis) * time.Millisecond
}

// OnlyReads reports whether the call of a ruling certainly changes nothing. Its effects do not show that, because
// harmless changes have none.
func (r *Ruling) OnlyReads(call *Call) bool {
	if slices.ContainsFunc(r.Effects, func(e effect.Effect) bool { return e.Does != effect.Read }) {
		return false
	}
	return leaderanalysis.IsPlainRead(call.Tool, leaderanalysis.Arguments(call.Input))
}

// MayChange reports whether the call of a ruling may change something. Only a known read does not: one for which
// [Ruling.OnlyReads] is true, or whose tool is declared to read. A tool's name and a dry run prove too little.
func (r *Ruling) MayChange(call *Call) bool {
	if r.OnlyReads(call) {
		return false
	}
	if call.Declared == nil || call.Declared.Does != "reads" {
		return true
	}

	// The model writes these arguments, and the guard lists no effect for a change that it considers harmless.
	for _, kind := range call.Declared.Arguments {
		if kind == "command" || kind == "code" {
			return true
		}
	}
	return !leaderanalysis.OnlyReads(call.Tool, leaderanalysis.Arguments(call.Input), r.Effects)
}

// Overrule replaces the verdict by one that the rules alone could not reach, such as the region's about a limit. The
// message is remark, after the rule's own message if it is one of [Ruling.Limits].
func (r *Ruling) Overrule(verdict effect.Verdict, rule, remark string) {
	r.Verdict = verdict
	r.Rule = rule
	r.Part = ""

	r.Message = remark
	for _, limit := range r.Limits() {
		if limit.Name == rule {
			r.Message = strings.TrimSpace(limit.Message + " " + remark)
		}
	}
}

// withholdMemories truncates the quoted parts of the call where the text of a memory may begin.
func (r *Ruling) withholdMemories() {
	r.Part = redact.CutAtMemory(r.Part)
	for i := range r.Findings {
		r.Findings[i].Part = redact.CutAtMemory(r.Findings[i].Part)
	}
}
