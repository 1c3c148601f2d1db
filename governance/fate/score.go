package fate

import (
	"encoding/json"

	"github.com/bizra/bizra/internal/enum"
)

// Scores are the four scores of a call.
type Scores struct {
	Fidelity       Score `json:"fidelity"`
	Accountability Score `json:"accountability"`
	Transparency   Score `json:"transparency"`
	Ethics         Score `json:"ethics"`
}

// NamedScore is a score with its name, such as "fidelity".
type NamedScore struct {
	Name string
	Score
}

// All returns the scores in the order of the acronym.
func (s *Scores) All() [4]NamedScore {
	return [4]NamedScore{
		{"fidelity", s.Fidelity},
		{"accountability", s.Accountability},
		{"transparency", s.Transparency},
		{"ethics", s.Ethics},
	}
}

// Score is a single FATE score and the party that established it.
type Score struct {
	Value  Value  `json:"score" jsonschema:"nullable"` // from 0 to 1; null if not measured
	By     Source `json:"by"`                          // region, leader or sender
	Reason Reason `json:"reason"`
}

// Measured reports whether the score has a value. Only measured scores may be displayed with a check mark.
func (s Score) Measured() bool { return s.Value != NotMeasured }

// Below reports whether the score was measured and is less than threshold.
func (s Score) Below(threshold float64) bool { return s.productFactor() < threshold }

// productFactor returns the score's contribution to the composite. An unmeasured score counts as 1, so it has no
// effect.
func (s Score) productFactor() float64 {
	if !s.Measured() {
		return 1
	}
	return float64(s.Value)
}

// Value is a number from 0 to 1, or [NotMeasured].
type Value float64

// NotMeasured marks a score that is excluded from the product. It is encoded as JSON null.
const NotMeasured Value = -1

// MarshalJSON implements json.Marshaler.
func (v Value) MarshalJSON() ([]byte, error) {
	if v == NotMeasured {
		return []byte("null"), nil
	}
	return json.Marshal(float64(v))
}

// UnmarshalJSON implements json.Unmarshaler.
func (v *Value) UnmarshalJSON(text []byte) error {
	*v = NotMeasured // null leaves a number unchanged
	return json.Unmarshal(text, (*float64)(v))
}

// Source is the party that established a fact.
type Source uint8

// The sources of facts.
const (
	BySender Source = iota // signed by the agent but not verified
	ByLeader               // derived from the input by the Raft leader and trusted by other replicas
	ByRegion               // computed by the state machine on every replica and mirror
)

//nolint:gochecknoglobals // constant
var sources = enum.Names[Source]{Kind: "source", List: []string{
	BySender: "sender", ByLeader: "leader", ByRegion: "region",
}}

func (s Source) String() string {
	if s > ByRegion { // from a later release
		return "unknown"
	}
	return sources.String(s)
}

// MarshalText implements encoding.TextMarshaler.
func (s Source) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Source) UnmarshalText(name []byte) error { return sources.Read(name, s) }

// Reason is a machine-readable code that explains a score. It is stored in ledger entries.
type Reason string

// Values of [Reason]. See [Reason.Phrase] for descriptions.
const (
	ReasonAnalyzed      Reason = "input-analyzed"
	ReasonHiddenEffect  Reason = "hidden-effect"
	ReasonAmountDiffers Reason = "amount-differs"
	ReasonPrivateInput  Reason = "input-private"
	ReasonNoInput       Reason = "no-input"
	ReasonNoDirectories Reason = "no-directories"
	ReasonNoDisk        Reason = "no-disk"
	ReasonUnknownTool   Reason = "unknown-tool"
	ReasonPartlyUnknown Reason = "partly-unknown"
	ReasonUnreadable    Reason = "unreadable"

	ReasonBreakerClosed Reason = "breaker-closed"
	ReasonBreakerOpen   Reason = "breaker-open"
	ReasonReadOnly      Reason = "read-only"
	ReasonFalsePrompt   Reason = "false-prompt"
	ReasonApproved      Reason = "approved"

	ReasonNotRequired Reason = "not-demanded"
	ReasonDisclosed   Reason = "disclosed"
	ReasonUndisclosed Reason = "undisclosed"

	ReasonNoObjection Reason = "no-objection"
	ReasonRuleDenies  Reason = "rule-denies"
	ReasonRuleAsks    Reason = "rule-asks"
	ReasonMeasuredSNR Reason = "measured-snr"
	ReasonClaimedSNR  Reason = "claimed-snr"
	ReasonSNRExempt   Reason = "snr-exempt"

	ReasonClaimedCondition Reason = "claimed-condition"
)

//nolint:gochecknoglobals // constant
var phrases = map[Reason]string{
	ReasonAnalyzed:      "the leader analyzed the input",
	ReasonHiddenEffect:  "the call declares no change, but makes one",
	ReasonAmountDiffers: "a signed amount differs from the input",
	ReasonPrivateInput:  "the input is private, so the effects are self-reported",
	ReasonNoInput:       "the call has no input to analyze",
	ReasonNoDirectories: "paths cannot be analyzed without data.directories",
	ReasonNoDisk:        "the call runs statements that the region cannot see",
	ReasonUnknownTool:   "the region does not know what this tool does",
	ReasonPartlyUnknown: "the call's effects are partly unknown",
	ReasonUnreadable:    "the input is empty or could not be read",
	ReasonBreakerClosed: "the circuit breaker is closed",
	ReasonBreakerOpen:   "the circuit breaker is open",
	ReasonReadOnly:      "the circuit breaker is open, but the call only reads",
	ReasonFalsePrompt:   "the call claims a prompt approval, but the agent is unattended",
	ReasonApproved:      "approved",
	ReasonNotRequired:   "no disclosure required",
	ReasonDisclosed:     "the required input was provided",
	ReasonUndisclosed:   "the constitution requires the input, which was not sent",
	ReasonNoObjection:   "no rule blocks the call",
	ReasonRuleDenies:    "a rule denies the call",
	ReasonRuleAsks:      "a rule requires approval",
	ReasonMeasuredSNR:   "the agent's guard found a target from untrusted input",
	ReasonClaimedSNR:    "the sender claims an SNR below 1",
	ReasonSNRExempt:     "no rule blocks the call; the constitution exempts it from the SNR check",

	ReasonClaimedCondition: "no rule blocks the call, but only the sender claims that a rule's condition is false",
}

// Phrase returns a lowercase description of r with no trailing period. An unknown reason is returned unchanged.
func (r Reason) Phrase() string {
	if phrase, known := phrases[r]; known {
		return phrase
	}
	return string(r)
}
