package constitution

import (
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/pci"
)

// Version is the latest version of the constitution format. See [effect.Rule.Version2] for what it changes.
const Version = 2

// versionNumber returns the value of the field "version".
func versionNumber(isVersion2 bool) *int64 {
	if isVersion2 {
		return new(int64(2))
	}
	return new(int64(1))
}

// Limits on the size of a constitution.
const (
	DocumentBytesMax  = 256 << 10 // as received, and in canonical form
	RulesMax          = 256
	NamesMax          = 4096 // total entries in who, tool, unless_who, and unless_tool across all rules
	LimitsMax         = 32   // rules that set above; each can cost one state write
	AuditRulesMax     = 32   // audit-mode rules; a ledger entry lists the ones that apply
	ToolsMax          = 1000 // declarations
	ConditionBytesMax = 1024
	LabelsMax         = 32
	DiscloseMax       = 32 // matches
	FindersMax        = 32
	PatternsMax       = 64 // per label
	PatternBytesMax   = 256
	MessageBytesMax   = 512
	NameBytesMax      = 64
	// RuleBytesMax is the maximum length of a rule name, including its layer prefix. ConditionIDBytesMax is the maximum
	// length of a condition ID.
	RuleBytesMax        = len("project/") + NameBytesMax
	ConditionIDBytesMax = RuleBytesMax + len("#01234567")
	// TimestampWindowMillisMax is the maximum value of timestamp_window_ms.
	TimestampWindowMillisMax = 3_600_000
	depthMax                 = 8         // nested mappings and sequences
	denialsPerMinuteMax      = 1_000_000 // refusals_per_minute and state_mismatches_per_minute
	quotaProofsMax           = 1_000_000_000
	quotaBytesMax            = 1 << 50
	historyDaysMin           = 2 // keeps the longest nonce window, one day, within the horizon
	historyDaysMax           = 3650

	// CheckpointGapMillisMin is the minimum value of checkpoint_gap_ms.
	CheckpointGapMillisMin = 5
	checkpointGapMillisMax = 1_000 // the interval of periodic checkpoints
)

const digestDomain = "bizra-constitution-v1:"

// Constitution is a parsed constitution. The zero value is not valid; start with [Default]. A
// constitution is replicated state and is never read from a node's local configuration.
type Constitution struct {
	Version2   bool `json:",omitempty"` // the format is version 2
	Thresholds Thresholds
	Limits     Limits
	Budget     Budget
	Breaker    reputation.Breaker
	Disclose   []effect.Match // calls whose input must be sent to the region
	// Labels maps each label to patterns for paths, hosts and names. A guard adds the label to effects that match one.
	Labels map[string][]string
	Rules  []effect.Rule // among equally strict matching rules, the first wins
	Tools  effect.Declarations
	// Finders is the sorted list of public keys whose reports of injected passages trigger approval prompts. Reports
	// from other keys only produce warnings.
	Finders []string
}

// Thresholds holds the minimum scores and the time windows for a proof.
type Thresholds struct {
	IhsanMin, SNRMin, FateMin float64 // in [0,1]
	TimestampWindowMillis     int64   // maximum skew between a proof's timestamp and the leader's clock
	NonceWindowMillis         int64   // how long a nonce is remembered, in log time
}

// Limits controls who can submit proofs and at what rate.
type Limits struct {
	RefusalsPerMinute int64 // denied proofs recorded per key per minute of log time
	// StateMismatchesPerMinute is the equivalent limit for STATE_MISMATCH and rule denials, which well-behaved agents
	// also encounter.
	StateMismatchesPerMinute int64
	OpenRegistration         bool // an unknown agent is registered by its first accepted proof

	// Per-agent quotas for each minute and day of log time. They limit the number of recorded proofs and their size in
	// bytes, including session records and attachments. Operators are exempt.
	ProofsPerMinute, ProofsPerDay int64
	BytesPerMinute, BytesPerDay   int64

	// HistoryDays is the number of days with proofs, excluding today, that the state machine looks back.
	HistoryDays int64
	// MemoriesPerOwner is the maximum number of memories per owner. It includes replaced and forgotten memories,
	// because their records remain in the state.
	MemoriesPerOwner int64

	// CheckpointGapMillis is the minimum time between two checkpoints of a region. If it is 0, the gap depends on the
	// number of regions.
	CheckpointGapMillis int64
}

// Budget limits what a session may do.
type Budget struct {
	TierMax       budget.Tier // the highest tier that a session can choose
	budget.Limits             // on model calls
}

// Default returns the default constitution for a new federation.
func Default() (*Constitution, error) { return Parse(DefaultText()) }

// DefaultText returns the commented YAML source of [Default]. Use it as a starting point for a custom constitution.
func DefaultText() []byte { return []byte(defaultText) }

//go:embed default.yaml
var defaultText string

// defaultSettings returns the values of the fields that a constitution omits. Unlike [Default], it has no labels or
// rules.
func defaultSettings() Constitution {
	return Constitution{
		Thresholds: Thresholds{
			IhsanMin: 0.95, SNRMin: 0.85, FateMin: 0.95, TimestampWindowMillis: 120_000,
			NonceWindowMillis: 300_000,
		},
		Limits: Limits{
			RefusalsPerMinute: 60, StateMismatchesPerMinute: 6_000,
			ProofsPerMinute: 60_000, ProofsPerDay: 500_000, BytesPerMinute: 128 << 20, BytesPerDay: 1 << 30,
			HistoryDays: 30, MemoriesPerOwner: 100_000,
		},
		Budget:  Budget{TierMax: budget.Mega},
		Breaker: reputation.Breaker{OpenBelow: 0.5, CloseAt: 0.6},
		Disclose: []effect.Match{
			{What: []effect.Noun{effect.Money}},
			{Who: []string{effect.Unattended}, UnlessTool: []string{effect.ModelTool}},
		},
	}
}

// PCI returns the part of the constitution that package pci checks a signed proof against: the minimum self-reported
// scores, the allowed clock skew and the policy hash.
func (c *Constitution) PCI() pci.Thresholds {
	return pci.Thresholds{
		IhsanMin:        c.Thresholds.IhsanMin,
		SNRMin:          c.Thresholds.SNRMin,
		TimestampWindow: time.Duration(c.Thresholds.TimestampWindowMillis) * time.Millisecond,
		PolicyHash:      c.PolicyHash(),
	}
}

// PolicyHash returns the hash that identifies the constitution and that every proof includes:
// BLAKE3-256("bizra-constitution-v1:" ‖ canonical form), as 64 hexadecimal digits.
func (c *Constitution) PolicyHash() string {
	d := c.Digest()
	return hex.EncodeToString(d[:])
}

// Digest returns the policy hash as bytes.
func (c *Constitution) Digest() [32]byte { return DigestOf(c.Canonical()) }

// DigestOf returns the digest of a constitution in canonical form, without parsing it.
func DigestOf(canonical []byte) [32]byte {
	return blake3.Sum256(append([]byte(digestDomain), canonical...))
}

// Canonical returns the constitution as canonical JSON, the form that is hashed and replicated. All fields are
// included, even those with default values, except in rules, tools, and budget, where an absent field matches
// everything or sets no limit. An empty finders list and an unset checkpoint_gap_ms are also omitted.
func (c *Constitution) Canonical() []byte {
	return pci.AppendObject(make([]byte, 0, 8<<10), func(m *pci.Fields) {
		m.Object("breaker", func(m *pci.Fields) {
			m.Float("close_at", &c.Breaker.CloseAt)
			m.Float("open_below", &c.Breaker.OpenBelow)
		})
		m.Object("budget", c.Budget.writeFields)
		pci.List(m, "disclose", &c.Disclose, DiscloseMax, writeMatch)
		writeOptionalStrings(m, "finders", c.Finders)
		writeLabels(m, c.Labels)
		m.Object("limits", c.Limits.writeFields)
		pci.List(m, "rules", &c.Rules, RulesMax, writeRule)
		m.Object("thresholds", c.Thresholds.writeFields)
		writeTools(m, c.Tools)
		m.Int("version", versionNumber(c.Version2))
	})
}

// writeFields writes the limits in canonical form.
func (l *Limits) writeFields(m *pci.Fields) {
	m.Int("bytes_per_day", &l.BytesPerDay)
	m.Int("bytes_per_minute", &l.BytesPerMinute)
	if l.CheckpointGapMillis != 0 {
		m.Int("checkpoint_gap_ms", &l.CheckpointGapMillis)
	}
	m.Int("history_days", &l.HistoryDays)
	m.Int("memories_per_owner", &l.MemoriesPerOwner)
	m.Bool("open_registration", &l.OpenRegistration)
	m.Int("proofs_per_day", &l.ProofsPerDay)
	m.Int("proofs_per_minute", &l.ProofsPerMinute)
	m.Int("refusals_per_minute", &l.RefusalsPerMinute)
	m.Int("state_mismatches_per_minute", &l.StateMismatchesPerMinute)
}

// writeFields writes the thresholds in canonical form.
func (t *Thresholds) writeFields(m *pci.Fields) {
	m.Float("fate_min", &t.FateMin)
	m.Float("ihsan_min", &t.IhsanMin)
	m.Int("nonce_window_ms", &t.NonceWindowMillis)
	m.Float("snr_min", &t.SNRMin)
	m.Int("timestamp_window_ms", &t.TimestampWindowMillis)
}

// writeLabels writes the "labels" object in canonical form, with the labels and their patterns sorted.
func writeLabels(m *pci.Fields, labels map[string][]string) {
	m.Object("labels", func(m *pci.Fields) {
		for _, label := range slices.Sorted(maps.Keys(labels)) {
			writeSortedStrings(m, label, labels[label])
		}
	})
}

// writeRule writes a rule in canonical form, without the layer prefix of its name, such as "region/", and without its
// unset fields.
func writeRule(rule *effect.Rule, fields *pci.Fields) {
	if rule.Above.IsSet() {
		fields.Object("above", func(fields *pci.Fields) {
			writeOptionalString(fields, "across", string(rule.Above.Across))
			writeOptionalStrings(fields, "each", rule.Above.EachNames())
			fields.Float("limit", new(float64(rule.Above.Most)/effect.AmountUnit))
			writeOptionalString(fields, "per", string(rule.Above.Per))
			writeOptionalString(fields, "sum", rule.Above.Sum)
		})
	}

	if rule.Approvers != 0 {
		fields.Int("approvers", &rule.Approvers)
	}

	// Canonical order puts two fields between "ask" and "deny", of which a rule has one.
	writeSelectors := func(fields *pci.Fields) { writeMatch(&rule.Match, fields) }
	if rule.Decision == effect.Ask {
		fields.Object("ask", writeSelectors)
	}
	writeFlagIfSet(fields, "audit", rule.Audit)
	writeOptionalString(fields, "by", rule.By)
	if rule.Decision != effect.Ask {
		fields.Object(string(rule.Decision), writeSelectors)
	}

	_, name := effect.SplitName(rule.Name)
	writeOptionalString(fields, "message", rule.Message)
	writeOptionalString(fields, "name", name)
	writeOptionalString(fields, "when", rule.When.Text)
	writeOptionalString(fields, "within", FormatWithin(rule.WithinMillis))
}

// writeMatch writes the selectors of a rule, which say what calls it applies to, in canonical form. It omits those that
// are not set.
func writeMatch(match *effect.Match, fields *pci.Fields) {
	writeOptionalStrings(fields, "does", effect.Strings(match.Does))
	writeOptionalStrings(fields, "label", match.Label)
	writeFlagIfSet(fields, "lost", match.Lost)
	writeOptionalString(fields, "origin", string(match.TargetOrigin))
	writeOptionalStrings(fields, "tool", match.Tool)
	writeOptionalStrings(fields, "unless_tool", match.UnlessTool)
	writeOptionalStrings(fields, "unless_who", match.UnlessWho)
	writeOptionalStrings(fields, "what", effect.Strings(match.What))
	writeOptionalStrings(fields, "where", effect.Strings(match.Where))
	writeOptionalStrings(fields, "who", match.Who)
	writeFlagIfSet(fields, "whole", match.Whole)
}

// RuleDigest returns a digest of every field of a rule except its message. An approval that covers a whole rule is tied
// to this digest, so it ends if the rule changes, but not if only its message is reworded.
func RuleDigest(rule *effect.Rule) [sha256.Size]byte {
	withoutMessage := *rule
	withoutMessage.Message = ""
	return sha256.Sum256(pci.AppendObject([]byte(rule.Name), func(m *pci.Fields) { writeRule(&withoutMessage, m) }))
}

func writeOptionalString(m *pci.Fields, name, text string) {
	if text != "" {
		m.Text(name, &text, ConditionBytesMax)
	}
}

// writeSortedStrings writes values as a sorted array. Their order has no meaning, so it must not affect the policy
// hash.
func writeSortedStrings(m *pci.Fields, name string, values []string) {
	sorted := slices.Sorted(slices.Values(values))
	m.Texts(name, &sorted, NamesMax, PatternBytesMax)
}

// writeOptionalStrings is like [writeSortedStrings] but omits the field if values is empty.
func writeOptionalStrings(m *pci.Fields, name string, values []string) {
	if len(values) > 0 {
		writeSortedStrings(m, name, values)
	}
}

func writeFlagIfSet(m *pci.Fields, name string, set bool) {
	if set {
		m.Bool(name, &set)
	}
}
