package budget

import (
	"strings"

	"github.com/bizra/bizra/fsm/enum"
)

// Tier is a size of budget.
type Tier uint8

// The tiers, from the smallest.
const (
	Nano Tier = iota
	Micro
	Meso
	Macro
	Mega
)

//nolint:gochecknoglobals // constant
var tiers = enum.Names[Tier]{
	Kind: "tier",
	List: []string{Nano: "nano", Micro: "micro", Meso: "meso", Macro: "macro", Mega: "mega"},
}

func (t Tier) String() string { return tiers.String(t) }

// ParseTier returns the tier with a name, or false.
func ParseTier(name string) (t Tier, ok bool) { return tiers.Parse(name) }

// MarshalText implements encoding.TextMarshaler.
func (t Tier) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Tier) UnmarshalText(name []byte) error { return tiers.Read(name, t) }

// base is a tier's budget before it is adapted to the task.
type base struct {
	timeMillis       int64
	tokens           int64
	depth            int64
	tracks           int64
	iterations       int64
	confidence       float64
	extendedThinking bool
	ntuWindow        int
}

//nolint:gochecknoglobals // constant
var bases = [...]base{
	Nano:  {timeMillis: 1_000, tokens: 100, depth: 1, tracks: 1, iterations: 1, confidence: 0.9, ntuWindow: 3},
	Micro: {timeMillis: 5_000, tokens: 500, depth: 2, tracks: 1, iterations: 3, confidence: 0.92, ntuWindow: 5},
	Meso:  {timeMillis: 30_000, tokens: 2_000, depth: 4, tracks: 2, iterations: 6, confidence: 0.95, ntuWindow: 7},
	Macro: {
		timeMillis:       300_000,
		tokens:           10_000,
		depth:            6,
		tracks:           3,
		iterations:       9,
		confidence:       0.97,
		extendedThinking: true,
		ntuWindow:        9,
	},
	Mega: {
		timeMillis:       1_800_000,
		tokens:           50_000,
		depth:            7,
		tracks:           3,
		iterations:       9,
		confidence:       0.99,
		extendedThinking: true,
		ntuWindow:        12,
	},
}

// Task is a kind of work. The default is [Transform].
type Task uint8

// The tasks.
const (
	Transform Task = iota
	Echo
	Classify
	Lookup
	Validate
	Summarize
	Analyze
	Generate
	Reason
	Plan
	Synthesize
	Debug
	Optimize
	Architect
	Research
	Proof
	Consensus
)

//nolint:gochecknoglobals // constant
var tasks = enum.Names[Task]{Kind: "task", List: []string{
	Transform:  "transform",
	Echo:       "echo",
	Classify:   "classify",
	Lookup:     "lookup",
	Validate:   "validate",
	Summarize:  "summarize",
	Analyze:    "analyze",
	Generate:   "generate",
	Reason:     "reason",
	Plan:       "plan",
	Synthesize: "synthesize",
	Debug:      "debug",
	Optimize:   "optimize",
	Architect:  "architect",
	Research:   "research",
	Proof:      "proof",
	Consensus:  "consensus",
}}

func (t Task) String() string { return tasks.String(t) }

// TaskNames lists the names of all tasks, for messages.
func TaskNames() string { return strings.Join(tasks.List, ", ") }

// ParseTask returns the task with a name, or false. An empty name means [Transform].
func ParseTask(name string) (t Task, ok bool) {
	if name == "" {
		return Transform, true
	}
	return tasks.Parse(name)
}

// MarshalText implements encoding.TextMarshaler.
func (t Task) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. An empty name means [Transform].
func (t *Task) UnmarshalText(name []byte) error {
	if len(name) == 0 {
		*t = Transform
		return nil
	}
	return tasks.Read(name, t)
}

// Tier returns the task's tier before its complexity is considered.
func (t Task) Tier() Tier {
	switch t {
	case Echo, Classify:
		return Nano
	case Lookup, Transform, Validate:
		return Micro
	case Summarize, Analyze, Generate, Reason:
		return Meso
	case Plan, Synthesize, Debug, Optimize:
		return Macro
	default:
		return Mega
	}
}
