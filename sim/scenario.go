package sim

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/internal/strictyaml"
	"github.com/bizra/bizra/sim/internal/invariant"
)

// Built-in scenarios that the program chooses by itself.
const (
	ScenarioDefault = "world"
	ScenarioTurns   = "turns"
)

// Limits of a scenario file.
const (
	ScenarioBytesMax = 64 << 10
	scenarioNodesMax = 100_000
)

//go:embed scenarios/*.yaml
var scenarioFiles embed.FS

// Scenario is a scenario file. It describes a run in two sizes. Its seed and its sizes may be changed before
// [Scenario.Plan].
type Scenario struct {
	Name     string      `yaml:"name"`
	About    string      `yaml:"about"`
	Seed     uint64      `yaml:"seed"`
	Small    Size        `yaml:"small"` // for tests
	Large    Size        `yaml:"large"`
	Start    Duration    `yaml:"start"` // see [world.Config.StartWindow]
	Seal     Duration    `yaml:"seal"`  // see [Plan]
	Settle   Duration    `yaml:"settle"`
	Liveness Duration    `yaml:"liveness"`
	Trading  bool        `yaml:"trading"`  // see [Workload]
	Patterns bool        `yaml:"patterns"` // see [Workload]
	Faults   []faultForm `yaml:"faults"`
	Expect   Expect      `yaml:"expect"`
}

type faultForm struct {
	FaultConfig `yaml:",inline"`
	At          Duration `yaml:"at"`
	For         Duration `yaml:"for"`     // 0: until the workload ends
	Interval    Duration `yaml:"every"`   // interval between repetitions
	Times       int      `yaml:"times"`   // default: 1
	InTurn      bool     `yaml:"in-turn"` // another node each time
	Delay       Duration `yaml:"delay"`
	Only        string   `yaml:"only"`         // small or large; default: both sizes
	IfTolerated bool     `yaml:"if-tolerated"` // leave the fault out if the federation is too small for it

	line int // in the file
}

// Duration is written as in 1m30s.
type Duration time.Duration

// UnmarshalYAML implements yaml.Unmarshaler.
func (d *Duration) UnmarshalYAML(n *yaml.Node) error {
	x, err := time.ParseDuration(n.Value)
	if err != nil || n.Kind != yaml.ScalarNode {
		return fmt.Errorf("line %d: %q is not a duration: write for example 500ms, 20s or 1m30s", n.Line, n.Value)
	}
	*d = Duration(x)
	return nil
}

// ScenarioNames returns the names of the built-in scenarios.
func ScenarioNames() (names []string) {
	files, _ := scenarioFiles.ReadDir("scenarios") // it is embedded
	for _, f := range files {
		names = append(names, strings.TrimSuffix(f.Name(), ".yaml"))
	}
	return names
}

// LoadScenario loads a built-in scenario by its name, or else a file.
func LoadScenario(name string) (*Scenario, error) {
	b, err := scenarioFiles.ReadFile(path.Join("scenarios", name+".yaml"))
	if err == nil {
		return ReadScenario(bytes.NewReader(b), name)
	}

	f, err := os.Open(name) //nolint:gosec // the file that the caller named
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("there is no scenario or file named %s; built-in scenarios are %s",
			name, strings.Join(ScenarioNames(), ", "))
	}
	if err != nil {
		return nil, err
	}

	s, err := ReadScenario(f, name)
	return s, errors.Join(err, f.Close())
}

// ReadScenario parses a scenario file. Unknown fields are errors. An error names the line.
func ReadScenario(r io.Reader, name string) (*Scenario, error) {
	b, err := io.ReadAll(io.LimitReader(r, ScenarioBytesMax+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read scenario %s: %w", name, err)
	case len(b) > ScenarioBytesMax:
		return nil, fmt.Errorf("scenario %s is longer than %d bytes", name, ScenarioBytesMax)
	}

	s, err := parseScenario(b)
	if err != nil {
		return nil, fmt.Errorf("scenario %s: %w", name, err)
	}

	s.Name = cmp.Or(s.Name, name)
	for _, large := range []bool{false, true} {
		if _, err := s.Plan(large); err != nil {
			return nil, err
		}
	}

	return s, nil
}

func parseScenario(text []byte) (*Scenario, error) {
	var s *Scenario
	if err := strictyaml.Decode(text, &s, "docs/reference/scenarios.md"); err != nil {
		return nil, err
	}
	if s == nil {
		return nil, errors.New("the file is empty")
	}

	var positions struct{ Faults []yaml.Node }
	if err := yaml.Unmarshal(text, &positions); err != nil {
		return nil, err
	}
	for i := range min(len(s.Faults), len(positions.Faults)) {
		s.Faults[i].line = positions.Faults[i].Line
	}
	return s, nil
}

// Plan returns the plan of a run, in the large or the small size. A plan can be used once.
func (s *Scenario) Plan(large bool) (Plan, error) {
	size := s.Small
	other := "large"
	if large {
		size = s.Large
		other = "small"
	}

	plan := Plan{
		Name:     s.Name,
		Config:   size.config(),
		Work:     size.workload(),
		Tree:     size.Tree,
		Expect:   s.Expect,
		Settle:   time.Duration(s.Settle),
		Seal:     time.Duration(s.Seal),
		Liveness: time.Duration(s.Liveness),
	}
	plan.Config.Seed = s.Seed
	plan.Config.StartWindow = time.Duration(s.Start)
	plan.Work.Trading = s.Trading
	plan.Work.Patterns = s.Patterns

	fail := func(format string, args ...any) (Plan, error) {
		return Plan{}, fmt.Errorf("scenario %s: "+format, append([]any{s.Name}, args...)...)
	}
	tooMany := size.Nodes > scenarioNodesMax && !plan.isTree()
	if size.Nodes < 0 || tooMany {
		return fail("nodes is %d, want at most %d", size.Nodes, scenarioNodesMax)
	}
	if b := s.Expect.Broken; b != "" && !slices.Contains(invariant.Names(), b) {
		return fail("expect: broken: there is no invariant %q; the invariants are %s",
			b, strings.Join(invariant.Names(), ", "))
	}
	for i := range s.Faults {
		if s.Faults[i].Only == other {
			continue
		}

		planned, err := s.Faults[i].plan(s.Seed + uint64(i))
		if err != nil {
			return fail("line %d: fault %d: %w", s.Faults[i].line, i+1, err)
		}
		if s.Faults[i].IfTolerated && !planned[0].Fault.toleratedBy(plan.Config.WithDefaults()) {
			continue
		}
		plan.Faults = append(plan.Faults, planned...)
	}
	check := plan.withDefaults()
	if err := cmp.Or(check.CheckSize(), check.validate()); err != nil {
		return fail("%w", err)
	}
	return plan, nil
}

// plan returns the fault once for each repetition.
func (f *faultForm) plan(seed uint64) (list []Planned, err error) {
	times := max(1, f.Times)
	switch {
	case f.Only != "" && f.Only != "small" && f.Only != "large":
		return nil, fmt.Errorf("only is %q, want small or large", f.Only)
	case f.Times < 0 || times > FaultsMax:
		return nil, fmt.Errorf("times is %d, want 1 to %d", f.Times, FaultsMax)
	case times > 1 && f.Interval <= 0:
		return nil, fmt.Errorf("times is %d, so every must be set", times)
	case f.At < 0 || f.For < 0 || f.Interval < 0:
		return nil, errors.New("at, for and every must not be negative")
	case times > 1 && (f.For == 0 || f.For > f.Interval):
		return nil, fmt.Errorf("for must be set and at most %v, the value of every", time.Duration(f.Interval))
	}

	for i := range times {
		cfg := f.FaultConfig
		cfg.Seed = seed + uint64(i)<<32
		cfg.Delay = time.Duration(f.Delay)
		if f.InTurn {
			cfg.Turn = i + 1
			cfg.Seed = seed
		}

		fault, err := NewFault(cfg)
		if err != nil {
			return nil, err
		}

		x := Planned{From: time.Duration(f.At) + time.Duration(i)*time.Duration(f.Interval), Fault: fault}
		if f.For > 0 {
			x.Until = x.From + time.Duration(f.For)
		}
		list = append(list, x)
	}

	return list, nil
}
