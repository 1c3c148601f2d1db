// Package effect describes what a tool call does in a fixed vocabulary, and evaluates rules against that description.
//
// An [Effect] consists of a [Verb], a [Noun], and a [Place], such as "delete files in home". It never contains a path,
// host, or command. [Decide] evaluates each [Rule] against a [Call] and returns the strictest [Verdict]. It compares at
// most [Max] effects with each rule.
//
// This package does not derive effects. The guard derives them on the agent's machine, the signed proof carries them,
// and every replica reevaluates them.
package effect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/pci"
)

// Max is the maximum number of effects per call.
const Max = 32

// Effect is one effect of a call. Optional fields with zero values are omitted from JSON.
type Effect struct {
	Does  Verb  `json:"does"`
	What  Noun  `json:"what"`
	Where Place `json:"where"`
	Whole bool  `json:"whole,omitempty"` // affects the entire object, not just part of it
	Lost  bool  `json:"lost,omitempty"`  // neither git nor a build can restore it

	TargetOrigin TargetOrigin `json:"origin,omitempty"` // "outside" if a target of the call is noise; see [Targets]

	// Labels come from the constitution's patterns, such as "production".
	Labels Labels `json:"labels,omitempty"`
}

// UnknownProgram returns the effect of running a program that is not part of the project and whose effects are unknown.
func UnknownProgram() Effect { return Effect{Does: Run, What: UnknownNoun, Where: Local} }

// UnknownTool returns the effect of calling a tool whose effects are unknown.
func UnknownTool() Effect { return Effect{Does: Run, What: UnknownNoun, Where: UnknownPlace} }

// Words returns the verb, noun, and place as strings.
func (e Effect) Words() []string { return []string{string(e.Does), string(e.What), string(e.Where)} }

// String returns a human-readable description, such as "delete all data in production" or "run code from the internet".
// For the zero Effect, used by rules that specify no effect, it returns "make this call".
func (e Effect) String() string {
	if e == (Effect{}) {
		return "make this call"
	}
	if e.TargetOrigin == Outside {
		e.TargetOrigin = ""
		return e.String() + " (target from untrusted input)"
	}

	if e.IsGuess() {
		e.Labels = e.Labels.Without(Guessed)
		return e.String() + " (a guess)"
	}

	if e.What == UnknownNoun && e.Labels == Undeclared {
		return "use an undeclared tool"
	}

	if e.Labels == "" {
		return e.describeAction()
	}

	// A request to a model has a label that names the model's tier, such as "model-local".
	if tier, ok := strings.CutPrefix(e.Labels.String(), "model-"); ok && e.Does == Send {
		return e.describeAction() + " to a model (" + tier + ")"
	}
	return e.describeAction() + " in " + e.Labels.String()
}

// phrases holds the descriptions that cannot be composed from an effect's words. A key consists of the verb and noun,
// optionally followed by the place and "whole". The longest matching key wins.
var phrases = map[string]string{
	"run code":                    "run code",
	"run code project":            "run project code",
	"run code remote":             "run code from the internet",
	"run code unknown":            "run unknown code",
	"run unknown":                 "use a tool with unknown effects",
	"run unknown local":           "run a program with unknown effects",
	"run service":                 "run a service",
	"run service remote":          "open a service to others",
	"read service remote":         "read from a remote service",
	"read service remote whole":   "scan other machines",
	"write service remote":        "change a remote service",
	"write guard remote":          "weaken the protection of a remote service",
	"write code remote":           "deploy code",
	"write history remote":        "upload commits",
	"delete history remote":       "discard commits on a remote branch",
	"delete history remote whole": "discard commits on a shared branch",
	"delete source":               "delete a working directory",
	"send money":                  "move money",
	"write memory":                "store a memory",
	"write memory remote":         "share a memory with a team",
	"send message":                "send a message",
}

// describeAction returns a verb phrase for the effect, such as "delete all data", ignoring its labels and origin.
func (e Effect) describeAction() string {
	key := e.Words()
	if e.Whole {
		key = append(key, "whole")
	}

	// Try the most specific key first, down to the verb and noun.
	for ; len(key) > 1; key = key[:len(key)-1] {
		if p, ok := phrases[strings.Join(key, " ")]; ok {
			return p
		}
	}

	switch {
	case e.Does == Write && e.What == Guard && !e.Whole:
		return "weaken a check"
	case e.Does == Write:
		return "change " + e.describeObject()
	case e.Does == Delete && e.Whole && e.What != Edits:
		return "delete all " + e.describeObject()
	case e.Does == Send: // sent data always leaves the machine, so omit the place
		e.Where = ""
	}

	return string(e.Does) + " " + e.describeObject()
}

// nounDisplayNames holds the display names that differ from the noun itself.
var nounDisplayNames = map[Noun]string{
	History:     "git history",
	Secret:      "secrets",
	Personal:    "personal files",
	Service:     "services",
	Source:      "source code",
	Message:     "messages",
	UnknownNoun: "unknown resources",
}

// describeObject returns a noun phrase for what the effect acts on and where, such as "files in the home directory".
func (e Effect) describeObject() string {
	switch e.What {
	case Edits:
		return "uncommitted work"
	case Guard:
		return "the guard’s files"
	case System:
		return "system settings"
	}

	name := cmp.Or(nounDisplayNames[e.What], string(e.What))
	switch e.Where {
	case InTemp, Local:
		return string(e.Where) + " " + name
	case Remote:
		if e.What == Data || e.What == Service { // both are usually remote, so omit the word
			return name
		}
		return "remote " + name
	case InCache:
		return "cached " + name
	case InHome:
		return name + " in the home directory"
	case InSystem:
		return name + " in system directories"
	}

	return name
}

// Validate returns an error for the first field with an invalid value.
func (e Effect) Validate() error {
	if err := validateField("does", verbs[:], e.Does); err != nil {
		return err
	}
	if err := validateField("what", nouns[:], e.What); err != nil {
		return err
	}
	if err := validateField("where", places[:], e.Where); err != nil {
		return err
	}
	if err := e.TargetOrigin.validate(); err != nil {
		return err
	}

	labels := e.Labels.Names()
	if len(labels) > LabelsMax {
		return fmt.Errorf("has %d labels, but the limit is %d", len(labels), LabelsMax)
	}
	return validateLabels(labels)
}

// Compare defines the order in which [Normalize] sorts effects.
func Compare(a, b Effect) int {
	return cmp.Or(cmp.Compare(a.Does, b.Does), cmp.Compare(a.What, b.What), cmp.Compare(a.Where, b.Where),
		compareBool(a.Whole, b.Whole), compareBool(a.Lost, b.Lost), cmp.Compare(a.TargetOrigin, b.TargetOrigin),
		cmp.Compare(a.Labels, b.Labels))
}

// BySeverity orders effects for display, most severe first: delete, send, write, run, and read. Secrets, personal data,
// money, the guard, and whole collections rank higher. Caches, temporary files, and reversible deletions rank lower.
func BySeverity(a, b Effect) int { return cmp.Or(severity(b)-severity(a), Compare(a, b)) }

// severity returns the rank of an effect for [BySeverity]. A higher number is more severe.
func severity(e Effect) int {
	n := 2 * map[Verb]int{Delete: 5, Send: 4, Write: 3, Run: 2, Read: 1}[e.Does]

	// Guard stands for any program that monitors or restricts the agent. Whole means that the entire object is
	// affected, and Lost that it cannot be restored.
	if e.What == Secret || e.What == Guard || e.What == Personal || e.What == Money {
		n += 5
	}
	if e.Whole {
		n += 6
	}

	canBeUndone := e.Does == Delete && !e.Lost
	if e.Where == InCache || e.Where == InTemp || canBeUndone {
		n -= 9
	}
	return n
}

// compareBool is like [cmp.Compare] for booleans, with false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// Normalize returns the effects sorted and deduplicated, as required in a proof. It does not enforce [Max].
func Normalize(effects []Effect) []Effect {
	sorted := slices.Clone(effects)
	slices.SortFunc(sorted, Compare)
	return slices.Compact(sorted)
}

// Fields returns the effect as a JSON object for [pci.FromGo]. It omits optional fields that have their zero value.
func (e Effect) Fields() map[string]any {
	m := map[string]any{"does": string(e.Does), "what": string(e.What), "where": string(e.Where)}
	if e.Whole {
		m["whole"] = true
	}
	if e.Lost {
		m["lost"] = true
	}
	if e.TargetOrigin != "" {
		m["origin"] = string(e.TargetOrigin)
	}
	if e.Labels != "" {
		m["labels"] = e.Labels.Names()
	}
	return m
}

// ReadList reads the optional "effects" field of o, which must contain at most [Max] effects, sorted and deduplicated
// as by [Normalize]. Errors are recorded in o. ReadList returns nil if the field is missing. It returns an empty,
// non-nil slice for an empty array, which means that the call was analyzed and has no effects.
func ReadList(o *pci.Object) []Effect { return readList(o, Max) }

// ReadUnion is like [ReadList] but has a higher limit, for an approval. That lists all effects of a call: up to [Max]
// that the sender signed, as many that the leader found, and the one declared for the tool.
func ReadUnion(o *pci.Object) []Effect { return readList(o, 2*Max+1) }

// readList implements [ReadList] for a list of at most countMax effects.
func readList(o *pci.Object, countMax int) []Effect {
	if !o.Has("effects") {
		return nil
	}

	elems := o.Array("effects", countMax)
	effects := make([]Effect, 0, len(elems))
	for i, v := range elems {
		e := readEffect(o.Element("effects", v))
		if err := e.Validate(); err != nil {
			o.Failf("field effects: element %d: %v", i, err)
		}
		if i > 0 && Compare(effects[i-1], e) >= 0 {
			o.Failf("field effects: element %d is out of order or duplicated: sort by does, what, where, whole, "+
				"lost, origin, labels", i)
		}
		effects = append(effects, e)
	}

	return effects
}

// readEffect reads one effect without checking its words against the vocabulary. If o has an error, it returns the zero
// Effect.
func readEffect(o *pci.Object) Effect {
	e := Effect{
		Does:  Verb(o.Text("does", 16)),
		What:  Noun(o.Text("what", 16)),
		Where: Place(o.Text("where", 16)),
	}
	e.Whole = o.Has("whole") && o.Bool("whole")
	e.Lost = o.Has("lost") && o.Bool("lost")
	e.TargetOrigin = TargetOrigin(o.OptionalText("origin", 16))

	if o.Has("labels") {
		labels, err := ParseLabels(o.Texts("labels", LabelsMax, LabelBytesMax))
		if err != nil {
			o.Failf("field effects: %v", err)
		}
		e.Labels = labels
	}

	if err := o.Done(); err != nil {
		return Effect{}
	}
	return e
}
