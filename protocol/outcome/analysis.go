package outcome

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// Limits on an [Analysis]. They leave room for both the federation's and the region's layer of rules.
const (
	amountsMax        = 128 // the signed amounts, plus one for each rule with a limit
	conditionsMax     = 512
	conditionBytesMax = 96
	versionBytesMax   = 32
)

// AddedLabelBytesMax is the maximum total size of the effect labels in an analysis. Receipts repeat the labels, and all
// receipts for a request must fit in one message between nodes.
const AddedLabelBytesMax = 16 << 10

// Analysis is what the leader derived from a call's input, without access to the sender's disk. Like time, it is an
// input to the state machine: replicas and other regions take it as given. Anyone with the call's input can reproduce
// it.
type Analysis struct {
	Guard  string `json:"guard"`  // version of the analyzer
	Policy string `json:"policy"` // ID of the policy that it used

	Effects []effect.Effect `json:"effects,omitempty"` // sorted and distinct
	DryRun  bool            `json:"dry_run,omitempty"` // the tool's declared dry_run argument is true
	Gap     Gap             `json:"gap,omitempty"`     // why a part of the input was not analyzed

	// ReadOnly indicates that the call is known to change nothing. Its effects omit harmless changes.
	ReadOnly bool `json:"read_only,omitempty"`

	// Amounts lists the arguments that the sender signed or that a selecting rule sums, sorted by name.
	Amounts []Amount `json:"amounts,omitempty"`
	// Cleared and Held list the sorted IDs of the evaluated conditions. Cleared lists the conditions that are false,
	// and Held lists all others.
	Cleared []string `json:"cleared,omitempty"`
	Held    []string `json:"held,omitempty"`

	// Tags name the counters of the selecting rules that limit each value of an argument, sorted by rule. A rule has
	// none if the call lacks a usable value.
	Tags []Tag `json:"tags,omitempty"`
	// Values has those values by rule, for the leader to make the tags from. It is never encoded.
	Values map[string]string `json:"-" cbor:"-"`
}

// Tag stands for the values of a call's arguments under one rule in one period. It is an HMAC, so that nobody without
// the region's secret can test a guess, or link the calls of different periods.
type Tag struct {
	Key   int64  `json:"key"` // index of the region.limitkey entry
	Rule  string `json:"rule"`
	Start int64  `json:"start"` // of the period, in log time
	Tag   string `json:"tag"`   // 32 hexadecimal digits, or "" if the leader has lost the key
}

// TagFor returns the tag for a rule, or "" if there is none or a is nil.
func (a *Analysis) TagFor(rule string) string {
	if a == nil {
		return ""
	}
	if i := slices.IndexFunc(a.Tags, func(tag Tag) bool { return tag.Rule == rule }); i >= 0 {
		return a.Tags[i].Tag
	}
	return ""
}

// Gap is the reason that an analysis is incomplete. It is empty if the analysis is complete.
type Gap string

// Reasons for an incomplete analysis.
const (
	GapDirectories Gap = "directories" // a file tool was called without data.directories
	GapDisk        Gap = "disk"        // a database client runs unseen statements; data and service changes are assumed

	GapUnreadable Gap = "unreadable" // the input is empty or ambiguous, or the directories are invalid
)

// Complete reports whether the effects cover the call's whole input. That includes [GapDisk], because the analysis then
// assumes that the statements it cannot see change data and services.
func (a *Analysis) Complete() bool { return a.Gap == "" || a.Gap == GapDisk }

// ProvesChange reports whether a tool call's input shows that it writes, deletes or sends data. Two kinds of effects
// prove nothing: guesses from a name, and those assumed for database statements that the leader cannot see ([GapDisk]).
func (a *Analysis) ProvesChange() bool {
	return slices.ContainsFunc(a.Effects, func(found effect.Effect) bool {
		assumed := a.Gap == GapDisk && (found.What == effect.Data || found.What == effect.Service)
		return found.Changes() && !assumed && !found.IsGuess()
	})
}

// Amount is a call argument that counts toward a limit.
type Amount struct {
	Argument   string `json:"argument"`
	Millionths int64  `json:"millionths"` // -1 if the argument is missing or not a valid amount
}

// InvalidAmount is the value of an [Amount] that is not [Amount.Valid]. It exceeds every limit.
const InvalidAmount = -1

// Valid reports whether the amount is between 0 and [effect.AmountMax], inclusive.
func (a Amount) Valid() bool { return a.Millionths >= 0 && a.Millionths <= effect.AmountMax }

// Fields reads or writes the leader's analysis of a tool call's input in a ledger entry. An optional field is written
// if it is set, and read if it is present.
func (a *Analysis) Fields(m *pci.Fields) {
	if len(a.Amounts) > 0 || m.Has("amounts") {
		pci.List(m, "amounts", &a.Amounts, amountsMax, func(amount *Amount, m *pci.Fields) {
			m.Text("argument", &amount.Argument, effect.ArgumentBytesMax)
			m.Int("millionths", &amount.Millionths)
		})
	}

	conditionIDsField(m, "cleared", &a.Cleared)
	if a.DryRun || m.Has("dry_run") {
		m.Bool("dry_run", &a.DryRun)
	}
	effectsField(m, "effects", &a.Effects, effect.Max)
	if a.Gap != "" || m.Has("gap") {
		m.Text("gap", (*string)(&a.Gap), tokenBytesMax)
	}

	m.Text("guard", &a.Guard, versionBytesMax)
	conditionIDsField(m, "held", &a.Held)
	m.Text("policy", &a.Policy, versionBytesMax)
	if a.ReadOnly || m.Has("read_only") {
		m.Bool("read_only", &a.ReadOnly)
	}
	if len(a.Tags) > 0 || m.Has("tags") {
		pci.List(m, "tags", &a.Tags, amountsMax, func(tag *Tag, m *pci.Fields) {
			m.Int("key", &tag.Key)
			m.Text("rule", &tag.Rule, ruleBytesMax)
			m.Int("start", &tag.Start)
			m.Text("tag", &tag.Tag, 32)
		})
	}
}

// Check returns the encoded size in bytes of the leader's analysis of a tool call's input, or an error if the analysis
// is malformed.
func (a *Analysis) Check() (size int, err error) {
	// Gap is the reason that a part of the input was not analyzed, if any.
	if !slices.Contains([]Gap{"", GapDirectories, GapDisk, GapUnreadable}, a.Gap) {
		return 0, fmt.Errorf("unknown gap %.20q", a.Gap)
	}

	// Replicas could not decode a Raft command that contains invalid UTF-8.
	if !a.hasOnlyValidUTF8() {
		return 0, errors.New("a string is not valid UTF-8")
	}

	// Amounts are the arguments that count toward limits. InvalidAmount marks one that the call lacks or that is
	// unusable.
	for i, amount := range a.Amounts {
		inOrder := i == 0 || a.Amounts[i-1].Argument < amount.Argument
		inRange := amount.Valid() || amount.Millionths == InvalidAmount
		if !inOrder || !inRange {
			return 0, fmt.Errorf("amount %d is out of order or out of range", i)
		}
	}

	const typicalBytes = 512
	encoded, err := pci.AppendCheckedObject(make([]byte, 0, typicalBytes), a.Fields)
	return len(encoded), err
}

// hasOnlyValidUTF8 reports whether the strings in a, which are the analyzer's version (Guard), the policy ID, the
// condition IDs (Cleared, Held) and the argument names, are valid UTF-8.
func (a *Analysis) hasOnlyValidUTF8() bool {
	invalid := func(text string) bool { return !utf8.ValidString(text) }
	if invalid(a.Guard) || invalid(a.Policy) {
		return false
	}
	if slices.ContainsFunc(a.Tags, func(tag Tag) bool { return invalid(tag.Rule) || invalid(tag.Tag) }) {
		return false
	}
	if slices.ContainsFunc(a.Cleared, invalid) || slices.ContainsFunc(a.Held, invalid) {
		return false
	}
	return !slices.ContainsFunc(a.Amounts, func(amount Amount) bool { return invalid(amount.Argument) })
}

// conditionIDsField reads or writes a list of the IDs of rules' conditions, which must be sorted. An empty list is
// omitted.
func conditionIDsField(m *pci.Fields, name string, ids *[]string) {
	if len(*ids) == 0 && !m.Has(name) {
		return
	}

	m.Texts(name, ids, conditionsMax, conditionBytesMax)
	if !slices.IsSorted(*ids) {
		m.Failf("%s is not sorted", name)
	}
}

// effectsField reads or writes a list of at most countMax effects, and validates each. An empty list is omitted.
func effectsField(m *pci.Fields, name string, effects *[]effect.Effect, countMax int) {
	if len(*effects) == 0 && !m.Has(name) {
		return
	}

	pci.List(m, name, effects, countMax, EffectFields)
	for _, listed := range *effects {
		if err := listed.Validate(); err != nil && !m.IsOpen() {
			m.Failf("%s: %v", name, err)
		}
	}
}
