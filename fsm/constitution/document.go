package constitution

import (
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/fsm/budget"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
)

// Version is the version of the document's format.
const Version = 4

// Limits of a document.
const (
	DocumentBytesMax  = 256 << 10 // as received, and in canonical form
	RulesMax          = 256
	NamesMax          = 4096 // in who, tool, unless_who and unless_tool of all rules together
	LimitsMax         = 32   // rules with above; each can cost a write of the state
	TrialsMax         = 32   // rules on trial; an entry lists those that apply
	ToolsMax          = 1000 // declarations
	ConditionBytesMax = 1024
	LabelsMax         = 32
	FindersMax        = 32
	PatternsMax       = 64 // of a label
	PatternBytesMax   = 256
	MessageBytesMax   = 512
	NameBytesMax      = 64
	// RuleBytesMax is the length of a rule's name with its layer, and ConditionIDBytesMax that of its condition's ID.
	RuleBytesMax        = len("project/") + NameBytesMax
	ConditionIDBytesMax = RuleBytesMax + len("#01234567")
	// TimestampWindowMillisMax bounds timestamp_window_ms.
	TimestampWindowMillisMax = 3_600_000
	depthMax                 = 8 // nested mappings and sequences
	weightMax                = 100
	countMax                 = 1_000_000 // of a limit per minute
	quotaProofsMax           = 1_000_000_000
	quotaBytesMax            = 1 << 50
	historyDaysMin           = 2 // so that the longest window for nonces lies after the horizon
	historyDaysMax           = 3650
)

const digestDomain = "bizra-constitution-v1:"

// How the four scores are combined.
const (
	Product   = "product"   // of the scores; it has no weights
	Geometric = "geometric" // the weighted geometric mean
)

// Constitution is a document of format version 4. The zero value is not valid; start with [Default]. It is replicated
// state: a node never reads it from its own configuration.
type Constitution struct {
	Thresholds Thresholds
	Limits     Limits
	Spending   budget.Limits // on calls of models
	Breaker    Breaker
	Composite  Composite
	// Labels maps each label to patterns for paths, hosts and names. A guard adds the label to effects that match one.
	Labels map[string][]string
	Rules  []effect.Rule // if equally strict rules match, the first one decides
	Tools  effect.Declarations
	// Finders has the public keys whose injected passages cause questions, sorted. Those of other keys only warn.
	Finders []string
}

// Thresholds are the minimum scores of a proof, and time windows.
type Thresholds struct {
	IhsanMin, SNRMin, FateMin float64 // in [0,1]
	TimestampWindowMillis     int64   // how far a proof's timestamp may be from the leader's clock, in both directions
	NonceWindowMillis         int64   // how long a nonce is remembered, in log time
	PassRateMargin            float64 // in [0,1]: how far a claimed SNR may be above the agent's pass rate
	PassRateAfter             int64   // number of an agent's outcomes from which the pass rate limits its claims
}

// Limits says who may send proofs, and how many.
type Limits struct {
	RefusalsPerMinute int64 // refused proofs that become entries, for each key and minute of log time
	// StateMismatchesPerMinute is the same for STATE_MISMATCH and refusals by a rule, which happen to honest agents
	// too.
	StateMismatchesPerMinute int64
	OpenRegistration         bool // the first accepted proof of an unknown agent registers it

	// An agent's quotas for a minute and for a day of log time: the number of its proofs that become entries, and their
	// bytes, including session records and texts beside them. Operators have no quota.
	ProofsPerMinute, ProofsPerDay int64
	BytesPerMinute, BytesPerDay   int64

	// HistoryDays is how many days with proofs the state machine looks back, besides today.
	HistoryDays int64
	// MemoriesPerOwner includes replaced and forgotten memories, because the state keeps their records.
	MemoriesPerOwner int64
}

// Breaker says when an agent with a bad reputation is throttled or muted, and when it may act again. A reputation is in
// [0,1]: the belief of the agent's NTU over its outcomes times its pass rate.
type Breaker struct {
	After              int64   // number of an agent's outcomes before its breaker can act
	ThrottleBelow      float64 // reputation below which a clear agent is throttled
	MuteBelow          float64 // reputation below which a throttled agent is muted; at most ThrottleBelow
	RestoreAbove       float64 // reputation from which it is clear again; above ThrottleBelow
	ThrottledPerMinute int64   // entries of a throttled agent, or one on probation, per minute of log time
	MuteAfter          int64   // number of a throttled agent's outcomes before it can be muted
	MuteMillis         int64   // duration of the first mute, in log time; each later one is twice as long
	MuteMillisMax      int64   // longest duration of a mute
	ProbationFailures  int64   // number of failures on probation that mute the agent again
}

// Composite says how the four scores are combined into one.
type Composite struct {
	Rule    string // Product or Geometric
	Weights Weights
}

// Weights are the weights of the scores, each from 0 to 100 and not all 0.
type Weights struct{ Fidelity, Accountability, Transparency, Ethics float64 }

// Default returns the constitution of a new federation.
func Default() (*Constitution, error) { return Parse(DefaultText()) }

// DefaultText returns the YAML of [Default], with comments. Edit it to write a constitution of your own.
func DefaultText() []byte { return []byte(defaultText) }

//go:embed default.yaml
var defaultText string

func withDefaults() Constitution {
	return Constitution{
		Thresholds: Thresholds{
			IhsanMin: 0.95, SNRMin: 0.85, FateMin: 0.95, TimestampWindowMillis: 120_000,
			NonceWindowMillis: 300_000, PassRateMargin: 0.10, PassRateAfter: 20,
		},
		Limits: Limits{
			RefusalsPerMinute: 60, StateMismatchesPerMinute: 6_000,
			ProofsPerMinute: 60_000, ProofsPerDay: 500_000, BytesPerMinute: 128 << 20, BytesPerDay: 1 << 30,
			HistoryDays: 30, MemoriesPerOwner: 100_000,
		},
		Breaker: Breaker{
			After: 12, ThrottleBelow: 0.2, MuteBelow: 0.17, RestoreAbove: 0.5, ThrottledPerMinute: 6, MuteAfter: 6,
			MuteMillis: 300_000, MuteMillisMax: 3_600_000, ProbationFailures: 2,
		},
		Composite: Composite{Rule: Product, Weights: Weights{1, 1, 1, 1}},
	}
}

// PCI returns the thresholds for the gates of package pci.
func (c *Constitution) PCI() pci.Thresholds {
	return pci.Thresholds{
		IhsanMin:        c.Thresholds.IhsanMin,
		SNRMin:          c.Thresholds.SNRMin,
		TimestampWindow: time.Duration(c.Thresholds.TimestampWindowMillis) * time.Millisecond,
		PolicyHash:      c.PolicyHash(),
	}
}

// PolicyHash identifies the constitution. It is the 64 hexadecimal digits of
// BLAKE3-256("bizra-constitution-v1:" ‖ canonical form). Every proof carries it.
func (c *Constitution) PolicyHash() string {
	d := c.Digest()
	return hex.EncodeToString(d[:])
}

// Digest returns the policy hash as bytes.
func (c *Constitution) Digest() [32]byte {
	return blake3.Sum256(append([]byte(digestDomain), c.Canonical()...))
}

// Canonical returns the document as canonical JSON. It has every field, including those with default values. Only
// rules, tools and spending omit fields, because an absent field there selects everything or sets no limit. An empty
// list of finders is left out too.
func (c *Constitution) Canonical() []byte {
	return pci.AppendObject(make([]byte, 0, 8<<10), func(m *pci.Fields) {
		m.Object("breaker", c.Breaker.fields)
		m.Object("composite", c.Composite.fields)
		writeValues(m, "finders", c.Finders)
		writeLabels(m, c.Labels)
		m.Object("limits", c.Limits.fields)
		pci.List(m, "rules", &c.Rules, RulesMax, writeRule)
		if c.Spending != (budget.Limits{}) {
			m.Object("spending", c.writeSpending)
		}

		m.Object("thresholds", c.Thresholds.fields)
		writeTools(m, c.Tools)
		version := int64(Version)
		m.Int("version", &version)
	})
}

func (b *Breaker) fields(m *pci.Fields) {
	m.Int("after", &b.After)
	m.Int("mute_after", &b.MuteAfter)
	m.Float("mute_below", &b.MuteBelow)
	m.Int("mute_ms", &b.MuteMillis)
	m.Int("mute_ms_max", &b.MuteMillisMax)
	m.Int("probation_failures", &b.ProbationFailures)
	m.Float("restore_above", &b.RestoreAbove)
	m.Float("throttle_below", &b.ThrottleBelow)
	m.Int("throttled_per_minute", &b.ThrottledPerMinute)
}

func (c *Composite) fields(m *pci.Fields) {
	m.Text("rule", &c.Rule, NameBytesMax)
	m.Object("weights", func(m *pci.Fields) {
		m.Float("accountability", &c.Weights.Accountability)
		m.Float("ethics", &c.Weights.Ethics)
		m.Float("fidelity", &c.Weights.Fidelity)
		m.Float("transparency", &c.Weights.Transparency)
	})
}

func (l *Limits) fields(m *pci.Fields) {
	m.Int("bytes_per_day", &l.BytesPerDay)
	m.Int("bytes_per_minute", &l.BytesPerMinute)
	m.Int("history_days", &l.HistoryDays)
	m.Int("memories_per_owner", &l.MemoriesPerOwner)
	m.Bool("open_registration", &l.OpenRegistration)
	m.Int("proofs_per_day", &l.ProofsPerDay)
	m.Int("proofs_per_minute", &l.ProofsPerMinute)
	m.Int("refusals_per_minute", &l.RefusalsPerMinute)
	m.Int("state_mismatches_per_minute", &l.StateMismatchesPerMinute)
}

func (t *Thresholds) fields(m *pci.Fields) {
	m.Float("fate_min", &t.FateMin)
	m.Float("ihsan_min", &t.IhsanMin)
	m.Int("nonce_window_ms", &t.NonceWindowMillis)
	m.Int("pass_rate_after", &t.PassRateAfter)
	m.Float("pass_rate_margin", &t.PassRateMargin)
	m.Float("snr_min", &t.SNRMin)
	m.Int("timestamp_window_ms", &t.TimestampWindowMillis)
}

func writeLabels(m *pci.Fields, labels map[string][]string) {
	m.Object("labels", func(m *pci.Fields) {
		for _, label := range slices.Sorted(maps.Keys(labels)) {
			writeTexts(m, label, labels[label])
		}
	})
}

// writeRule writes the fields in alphabetical order. "by" sorts before "deny", but only a rule that asks has it.
func writeRule(rule *effect.Rule, fields *pci.Fields) {
	if rule.Above.IsSet() {
		fields.Object("above", func(fields *pci.Fields) {
			fields.Float("limit", new(float64(rule.Above.Most)/effect.AmountUnit))
			writeText(fields, "per", string(rule.Above.Per))
			writeText(fields, "sum", rule.Above.Sum)
		})
	}

	fields.Object(string(rule.Decision), func(fields *pci.Fields) {
		writeValues(fields, "does", effect.Strings(rule.Match.Does))
		writeValues(fields, "label", rule.Match.Label)
		writeFlag(fields, "lost", rule.Match.Lost)
		writeText(fields, "origin", string(rule.Match.Origin))
		writeValues(fields, "tool", rule.Match.Tool)
		writeValues(fields, "unless_tool", rule.Match.UnlessTool)
		writeValues(fields, "unless_who", rule.Match.UnlessWho)
		writeValues(fields, "what", effect.Strings(rule.Match.What))
		writeValues(fields, "where", effect.Strings(rule.Match.Where))
		writeValues(fields, "who", rule.Match.Who)
		writeFlag(fields, "whole", rule.Match.Whole)
	})

	_, name := effect.SplitName(rule.Name)
	writeText(fields, "by", rule.By)
	writeText(fields, "message", rule.Message)
	writeText(fields, "name", name)
	writeFlag(fields, "trial", rule.Trial)
	writeText(fields, "when", rule.When.Text)
	writeText(fields, "within", FormatWithin(rule.WithinMillis))
}

// RuleDigest returns a digest that changes with everything about a rule except its message.
func RuleDigest(rule *effect.Rule) [sha256.Size]byte {
	terms := *rule
	terms.Message = ""
	return sha256.Sum256(pci.AppendObject([]byte(rule.Name), func(m *pci.Fields) { writeRule(&terms, m) }))
}

func writeText(m *pci.Fields, name, text string) {
	if text != "" {
		m.Text(name, &text, ConditionBytesMax)
	}
}

// writeTexts writes texts in sorted order, because their order has no meaning.
func writeTexts(m *pci.Fields, name string, texts []string) {
	sorted := slices.Sorted(slices.Values(texts))
	m.Texts(name, &sorted, NamesMax, PatternBytesMax)
}

func writeValues(m *pci.Fields, name string, values []string) {
	if len(values) > 0 {
		writeTexts(m, name, values)
	}
}

func writeFlag(m *pci.Fields, name string, set bool) {
	if set {
		m.Bool(name, &set)
	}
}
