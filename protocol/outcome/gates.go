package outcome

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/enum"
)

// RuleDecision is the rule of the constitution that matched a transition into computing. If none matched, but the
// transition used a signed approval, Rule is empty, Decision is allow, and Effect is the first effect. If none matched,
// but the sender requested an approval, Rule is empty and Decision is ask.
type RuleDecision struct {
	Rule     string         `json:"rule"`
	Verdict  effect.Verdict `json:"decision"`           // ask, deny or allow
	Effect   effect.Effect  `json:"effect,omitzero"`    // the effect that the rule matched; zero if it lists none
	Above    *Excess        `json:"above,omitempty"`    // set if the rule applies because of its limit
	Approval string         `json:"approval,omitempty"` // prompt, signed or standing, if the call was approved
	Approver string         `json:"approver,omitempty"` // agent_id of the signer
	Expires  Time           `json:"expires,omitempty"`  // when the approval request expires, if it is pending

	// OtherRules lists the further rules that denied the call or required approval; see [RuleDecision.AddRule].
	OtherRules []string `json:"other_rules,omitempty"`
	// Conflict is a second rule, if the call is denied because the two require different approvers.
	Conflict string `json:"conflict,omitempty"`
	// ApprovedBy is the signer's owner, or an operator's name if it has one, so that a bundle can name the approver
	// without the registry. Names are not unique: only the signer's ID identifies it.
	ApprovedBy string `json:"approved_by,omitempty"`
	// Grant is the index of the entry with the approver's signature, so that a bundle can include it.
	Grant int64 `json:"grant,omitempty"`
	// Also lists the other approvers if several had to sign. Approver and Grant are then the last of them.
	Also []Signature `json:"also,omitempty"`
	// Request is the index of the entry that requested the call's approval, or 0. A retry keeps the first one.
	Request int64 `json:"request,omitempty"`
}

// Signature is one person's approval of a call that needs several.
type Signature struct {
	ApprovedBy string `json:"approved_by"`
	Grant      int64  `json:"grant"` // index of the entry with the signature

	// These come from that entry. They are set only in a list of calls, and only if the node has it.
	Approver string `json:"approver,omitempty"` // agent_id
	At       Time   `json:"at,omitempty"`
}

// Signers returns the names in a list of signatures.
func Signers(signatures []Signature) (names []string) {
	for _, signature := range signatures {
		names = append(names, signature.ApprovedBy)
	}
	return names
}

// OtherRulesMax limits [RuleDecision.OtherRules], because an entry has little room.
const OtherRulesMax = 8

// AnyRule ends a list of rules that is too long for an entry. A reader must assume that any rule may have applied.
const AnyRule = "*"

// AddRule notes a rule that applies to the call. A sender can make more rules apply by signing more effects, so the
// deciding rule alone would let it hide the one that matters.
func (r *RuleDecision) AddRule(name string) {
	switch {
	case name == r.Rule:
	case len(r.OtherRules) < OtherRulesMax:
		r.OtherRules = append(r.OtherRules, name)
	default:
		r.OtherRules[OtherRulesMax-1] = AnyRule
	}
}

// Announce returns the sentence that names the rule that denied or held a call. [RuleDecision.Explain] follows it.
func (r *RuleDecision) Announce() string {
	if r.Verdict == effect.Ask {
		return fmt.Sprintf("The rule %q requires approval for this call.", r.Rule)
	}
	return fmt.Sprintf("The rule %q denies this call.", r.Rule)
}

// Explain returns the sentences that tell any reader why a rule denied or held a call. message is the rule's own, and
// may be "". So may the result, for a rule that selects only agents or tools.
func (r *RuleDecision) Explain(message string) string {
	switch {
	case r.Conflict != "":
		return effect.ExplainConflict(r.Rule, r.Conflict)
	case r.Above != nil:
		// Smaller calls with the same effect pass the rule, and its message cannot have the amounts.
		fault := "exceeds"
		if r.Above.Asked == nil {
			fault = "cannot be counted toward"
		}
		return strings.TrimSuffix(fmt.Sprintf("The call %s the limit: %v. %s", fault, r.Above, message), " ")
	case message == "" && r.Effect != effect.Effect{}:
		return "The call would " + r.Effect.String() + "."
	default:
		return message
	}
}

// Rating is the measured SNR of a call, with the counts from which the region computed it.
type Rating struct {
	effect.Targets
	MeasuredSNR float64 `json:"measured_snr"` // Ihsan is a measured SNR of at least 0.95
}

// Excess describes how a call exceeds a rule's limit. Amounts are in millionths, and one call counts as one million.
type Excess struct {
	Sum    string `json:"sum,omitempty"`   // the argument being summed; omitted if calls are counted
	Asked  *int64 `json:"asked,omitempty"` // omitted if the call has no valid amount
	Used   int64  `json:"used"`            // before this call
	Limit  int64  `json:"limit"`
	Resets Time   `json:"resets"` // when the next period begins

	Each   string       `json:"each,omitempty"`   // see [effect.Limit.Each]
	Across effect.Scope `json:"across,omitempty"` // omitted if the agent has its own counter

	LostKey string `json:"lost_key,omitempty"` // SHA-256 of the key that the leader needs to count Each, and lacks
}

// LimitUsage is what an agent has used of a rule's limit in the current period. Amounts are in millionths.
type LimitUsage struct {
	Rule   string        `json:"rule"`
	Sum    string        `json:"sum,omitempty"`    // the argument that is summed; omitted if calls are counted
	Each   string        `json:"each,omitempty"`   // see [effect.Limit.Each]
	Across effect.Scope  `json:"across,omitempty"` // omitted if the agent has its own counter
	Per    effect.Period `json:"per"`
	Limit  int64         `json:"limit"`
	Used   *int64        `json:"used,omitempty"` // omitted with Each, because each value has its own
	Resets Time          `json:"resets"`
}

// RestartLimitsAdvice says how operators end the outage after a key of the limits with a digest was lost.
func RestartLimitsAdvice(digest string) string {
	return "run `bizra ledger erase " + digest + "` to restart the counters with a new key"
}

// String explains how a call exceeds a rule's limit per period, either on the number of calls or on the sum of the
// argument named Sum. Asked is the call's own amount.
func (e *Excess) String() string {
	used := effect.FormatAmount(e.Used) + " of " + effect.FormatAmount(e.Limit)
	period := "in this period"
	if e.Resets != 0 {
		period = "until " + e.Resets.String()
	}

	user := "the agent has"
	switch e.Across {
	case effect.AcrossOwner:
		user = "the owner's agents have"
	case effect.AcrossAll:
		user = "the agents have"
	default:
	}
	each := strings.ReplaceAll(e.Each, ",", " and ")
	if each != "" {
		period = "for this " + each + " " + period
	}

	switch {
	case e.LostKey != "":
		return "the region has lost the key with which it counts each " + each + ", so an operator must " +
			RestartLimitsAdvice(e.LostKey)
	case e.Asked == nil && each != "" && e.Resets == 0:
		return fmt.Sprintf("the region must receive its %s, each as a text or a whole number", each)
	case e.Asked == nil:
		return fmt.Sprintf("its argument %s is not a number from 0 to %s in data.input or data.amounts",
			e.Sum, effect.FormatAmount(effect.AmountMax))
	case e.Sum == "":
		return fmt.Sprintf("%s made %s calls %s", user, used, period)
	}

	asked := effect.FormatAmount(*e.Asked)
	return fmt.Sprintf("%s is %s, and %s used %s %s", e.Sum, asked, user, used, period)
}

// Values of data.meta.verdict with which a sender reports that its own guard stopped a call. They are not a [Verdict].
const (
	VerdictDenied   = "denied"   // by a deny rule; this lowers the agent's reputation
	VerdictWithheld = "withheld" // for any other reason
)

// Ways in which a call can be approved.
const (
	ApprovalPrompt   = "prompt"   // left to the agent CLI's prompt, which let it run; unsigned
	ApprovalSigned   = "signed"   // by an approval.grant
	ApprovalStanding = "standing" // by an approval.grant for a rule
)

// ReasonBudgetExceeded is the denial reason for a session that has exhausted its call budget.
const ReasonBudgetExceeded = "budget-exceeded"

// Budget is the number of tool calls that a session has made, and its limit.
type Budget struct {
	Tier  budget.Tier `json:"tier"`
	Calls int64       `json:"calls"` // accepted so far, including this one
	Limit int64       `json:"limit"`
}

// AgentStatus describes who is responsible for an agent and what the agent is currently allowed to do.
type AgentStatus struct {
	// Name is what rules and limits call the agent and its instances. It is set only for a call, and only if the agent
	// did not register itself.
	Name string `json:"name,omitempty"`

	Owner      string       `json:"owner"`      // empty if the agent registered itself
	Reputation float64      `json:"reputation"` // from 0 to 1; 0.83 without violations
	Breaker    BreakerState `json:"breaker"`    // closed or open
	// Closes is when an open breaker will close, if there are no further violations.
	Closes Time `json:"closes,omitempty"`
	// Until is when the agent's proofs will be accepted again after it exhausted a quota.
	Until Time `json:"until,omitempty"`
}

// Conduct is a region's record of an agent's proofs.
type Conduct struct {
	AgentStatus
	Accepted int64  `json:"accepted"` // accepted proofs, for any action
	Refused  int64  `json:"refused"`  // rejected proofs that became ledger entries
	Quotas   Quotas `json:"quotas"`
}

// Quota is how much an agent has added to the ledger in a minute or a day of log time, and how much it may add.
type Quota struct {
	Proofs    int64 `json:"proofs"` // proofs that became ledger entries
	ProofsMax int64 `json:"proofs_max"`
	Bytes     int64 `json:"bytes"` // size of those entries, session records and attachments
	BytesMax  int64 `json:"bytes_max"`
}

// Quotas are an agent's quotas for the minute and the day of its region's last entry.
type Quotas struct {
	Minute Quota `json:"minute"`
	Day    Quota `json:"day"`
	Shared bool  `json:"shared,omitempty"` // shared by all self-registered agents
}

// BreakerState is the state of an agent's circuit breaker.
type BreakerState uint8

// Circuit breaker states.
const (
	BreakerClosed BreakerState = iota
	BreakerOpen                // all calls except reads require approval
)

//nolint:gochecknoglobals // constant
var breakerStates = enum.Names[BreakerState]{Kind: "breaker", List: []string{
	BreakerClosed: "closed", BreakerOpen: "open",
}}

func (b BreakerState) String() string { return breakerStates.String(b) }

// MarshalText implements encoding.TextMarshaler.
func (b BreakerState) MarshalText() ([]byte, error) { return []byte(b.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (b *BreakerState) UnmarshalText(name []byte) error { return breakerStates.Read(name, b) }

// Trade is the result of a market action. Amounts are in micro-credits.
type Trade struct {
	License *int64  `json:"license" jsonschema:"nullable"` // issued, reassessed, bought or released; nil for a payment
	Paid    int64   `json:"paid_micro"`                    // paid to another account, without tax
	Tax     int64   `json:"tax_micro"`                     // tax paid by the accounts that the action changed
	Lapsed  []int64 `json:"lapsed,omitempty"`              // licenses of these accounts that had lapsed
	Revoked []int64 `json:"revoked,omitempty"`             // licenses of these accounts whose tax could not be paid
}

// Unlicensed is a transition that uses more of a resource than its owner has licensed and not reserved.
type Unlicensed struct {
	Owner    string          `json:"owner"`
	Resource market.Resource `json:"resource"`
	Asked    int64           `json:"asked"`    // units
	Held     int64           `json:"held"`     // units
	Reserved int64           `json:"reserved"` // units of Held in use by other calls
}

// Overrun is an amount that the market rejected, and the limit it exceeded. See [market.Reason.Comparison] for the
// units.
type Overrun struct {
	Value int64 `json:"value"`
	Limit int64 `json:"limit"`
}

// Epoch is a market settlement for one or more completed epochs. An epoch is one hour of log time. Amounts are in
// micro-credits.
type Epoch struct {
	Number   int64 `json:"number"`     // number of epochs settled so far
	Epochs   int64 `json:"epochs"`     // number of epochs in this settlement
	Tax      int64 `json:"tax_micro"`  // collected in this settlement
	PaidOut  int64 `json:"paid_micro"` // total paid to all holders
	Each     int64 `json:"each_micro"` // paid to each holder
	Lapsed   int64 `json:"lapsed"`     // licenses that were not reassessed in time
	Revoked  int64 `json:"revoked"`    // licenses whose tax could not be paid
	Gini     int64 `json:"gini_ppm"`   // highest of any resource afterward, in millionths, rounded down
	Holders  int64 `json:"holders"`
	Declared int64 `json:"declared_micro"` // total declared value of all holders
	Treasury int64 `json:"treasury_micro"`
	Pot      int64 `json:"pot_micro"` // tax that is left over because it could not be divided equally
	Index    int64 `json:"index"`     // entry index; not part of the entry's own outcome
	Time     Time  `json:"time"`      // entry time
}

// DescribeEarlier names the entry that a call retries or repeats, as in "retry of 12". It returns "" if both are 0.
func DescribeEarlier(retries, repeats int64) string {
	switch {
	case retries != 0:
		return fmt.Sprint("retry of ", retries)
	case repeats != 0:
		return fmt.Sprint("repeat of ", repeats)
	default:
		return ""
	}
}
