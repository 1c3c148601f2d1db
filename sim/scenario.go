package sim

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/internal/strictyaml"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// ScenarioDefault is the scenario that runs if none is specified.
const ScenarioDefault = "world"

// Limits of a scenario file.
const (
	ScenarioBytesMax = 64 << 10
	scenarioNodesMax = 100_000
)

//go:embed scenarios/*.yaml
var scenarioFiles embed.FS

// Scenario is a scenario file; docs/reference/scenarios.md describes its fields. It may be changed before
// [Scenario.Plan].
type Scenario struct {
	Name  string `yaml:"name,omitempty"`
	About string `yaml:"about,omitempty"`
	Seed  uint64 `yaml:"seed"`

	Size  `yaml:",inline"`
	Small *Size `yaml:"small,omitempty,flow"` // for tests; nil: the same as Size

	Start     Duration `yaml:"start,omitempty"`  // see [world.Config.StartWindow]
	Settle    Duration `yaml:"settle,omitempty"` // see [Plan]
	Liveness  Duration `yaml:"liveness,omitempty"`
	Blueprint bool     `yaml:"blueprint,omitempty"`
	Trading   bool     `yaml:"trading,omitempty"` // see [Workload]
	Patterns  bool     `yaml:"patterns,omitempty"`
	Waiting   bool     `yaml:"waiting,omitempty"`

	// Jitter is the longest time by which the seed delays a fault, so that no result depends on a lucky moment.
	Jitter Duration    `yaml:"jitter,omitempty"`
	Faults []faultForm `yaml:"faults,omitempty"`
	Expect Expect      `yaml:"expect,omitempty,flow"`
}

// faultForm is a fault in a scenario file. See [FaultConfig] for what it affects.
type faultForm struct {
	Kind     string   `yaml:"kind"`
	Regions  amount   `yaml:"regions,omitempty"`
	Position int      `yaml:"position,omitempty"`
	Named    []string `yaml:"named,omitempty,flow"`
	Target   string   `yaml:"target,omitempty"`
	Nodes    amount   `yaml:"nodes,omitempty"`
	Rate     Percent  `yaml:"rate,omitempty"`
	Delay    Duration `yaml:"delay,omitempty"`

	At          Duration `yaml:"at,omitempty"`
	For         Duration `yaml:"for,omitempty"`          // 0: until the workload ends
	Interval    Duration `yaml:"every,omitempty"`        // interval between repetitions
	Times       int      `yaml:"times,omitempty"`        // default: 1
	InTurn      bool     `yaml:"in-turn,omitempty"`      // another node each time
	Only        string   `yaml:"only,omitempty"`         // small or large; default: both sizes
	IfTolerated bool     `yaml:"if-tolerated,omitempty"` // leave the fault out if the run is too small or too short

	line int // in the file
}

// SizeOf returns the large or the small size, for changing it.
func (s *Scenario) SizeOf(large bool) *Size {
	if large || s.Small == nil {
		return &s.Size
	}
	return s.Small
}

// Write writes one size of the scenario as a file that plans the same run. It spells out the defaults of the size.
func (s *Scenario) Write(w io.Writer, large bool) error {
	file := *s
	file.Size = s.SizeOf(large).withDefaults()
	file.RegionsMax = 0 // Regions is set now
	file.Small = nil

	// The faults of the other size must stay, because the seed of a fault depends on its position.
	file.Faults = slices.Clone(s.Faults)
	for i := range file.Faults {
		if !large {
			file.Faults[i].Only = map[string]string{"small": "large", "large": "small"}[file.Faults[i].Only]
		}
	}

	out := yaml.NewEncoder(w)
	out.SetIndent(2)
	return errors.Join(out.Encode(file), out.Close())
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
		return nil, fmt.Errorf("scenario or file %s not found; built-in scenarios are %s",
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
		return nil, fmt.Errorf("scenario %s exceeds the limit of %d bytes", name, ScenarioBytesMax)
	}

	s, err := parseScenario(b)
	if err != nil {
		return nil, fmt.Errorf("scenario %s: %w", name, err)
	}

	s.Name = cmp.Or(s.Name, name)
	if _, err := s.Plan(true); err != nil {
		return nil, err
	}
	if s.Small != nil {
		if _, err := s.Plan(false); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func parseScenario(text []byte) (*Scenario, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	if err := checkFields(&document, reflect.TypeFor[Scenario]()); err != nil {
		return nil, err
	}

	var s *Scenario
	if err := strictyaml.Decode(text, &s, "docs/reference/scenarios.md"); err != nil {
		return nil, err
	}
	if s == nil {
		return nil, errors.New("the file is empty")
	}

	var positions struct{ Faults []yaml.Node }
	if err := document.Decode(&positions); err != nil {
		return nil, err
	}
	for i := range min(len(s.Faults), len(positions.Faults)) {
		s.Faults[i].line = positions.Faults[i].Line
	}
	return s, nil
}

// Plan returns the plan of a run, in the large or the small size. A plan can be used once.
func (s *Scenario) Plan(large bool) (Plan, error) {
	size := s.SizeOf(large).withDefaults()
	other := "large"
	if large || s.Small == nil {
		other = "small"
	}

	plan := Plan{
		Name:      s.Name,
		Config:    size.config(),
		Work:      size.workload(),
		Tree:      size.Tree,
		Locations: size.Locations,
		Expect:    s.Expect,
		Blueprint: s.Blueprint,
		Settle:    time.Duration(s.Settle),
		Liveness:  time.Duration(s.Liveness),
	}
	plan.Config.Seed = s.Seed
	plan.Config.StartWindow = time.Duration(s.Start)
	plan.Work.Trading = s.Trading
	plan.Work.Patterns = s.Patterns
	plan.Work.Waiting = s.Waiting

	fail := func(format string, args ...any) (Plan, error) {
		return Plan{}, fmt.Errorf("scenario %s: "+format, append([]any{s.Name}, args...)...)
	}
	tooMany := size.Nodes > scenarioNodesMax && !plan.isTree()
	if size.Nodes < 0 || tooMany {
		return fail("invalid nodes %d: must be at most %d", size.Nodes, scenarioNodesMax)
	}
	if s.Jitter < 0 {
		return fail("invalid jitter %v: must not be negative", time.Duration(s.Jitter))
	}
	if b := s.Expect.Broken; b != "" && !slices.Contains(invariant.Names(), b) {
		return fail("expect: broken: unknown invariant %q; valid invariants are %s",
			b, strings.Join(invariant.Names(), ", "))
	}
	if err := plan.Config.WithDefaults().ValidateRegions(); err != nil {
		return fail("%w", err)
	}

	places := world.NewPlacement(size.Regions, s.Seed, size.Locations...)
	for i, form := range s.Faults {
		if form.Only == other {
			continue
		}

		form.Named = places.ResolveLocations(form.Named)
		planned, err := form.plan(s.Seed + uint64(i))
		if err != nil {
			return fail("line %d: fault %d: %w", form.line, i+1, err)
		}

		fits := planned[0].From < plan.Work.Duration && planned[0].Fault.isToleratedBy(plan.Config.WithDefaults())
		if form.IfTolerated && !fits {
			plan.omitted = append(plan.omitted, kinds()[form.Kind].what)
			continue
		}

		random := rand.New(rand.NewPCG(s.Seed, uint64(i))) //nolint:gosec // not a secret
		delayFault(planned, random, time.Duration(s.Jitter), plan.Work.Duration)
		plan.Faults = append(plan.Faults, planned...)
	}
	check := plan.withDefaults()
	if err := cmp.Or(check.CheckSize(), check.validate()); err != nil {
		return fail("%w", err)
	}
	return plan, nil
}

// delayFault delays all repetitions of a fault by the same random time, which is less than jitter. duration is that of
// the workload.
func delayFault(repetitions []Planned, random *rand.Rand, jitter, duration time.Duration) {
	// A fault that begins with the workload is meant to cover it. No seed may move a fault beyond the workload's end.
	jitter = min(jitter, (duration-repetitions[len(repetitions)-1].From)/2)
	if repetitions[0].From == 0 || jitter <= 0 {
		return
	}

	delay := time.Duration(random.Int64N(int64(jitter))).Truncate(time.Millisecond)
	for i := range repetitions {
		repetitions[i].From += delay
		if repetitions[i].Until != 0 {
			repetitions[i].Until += delay
		}
	}
}

// plan returns the fault once for each repetition.
func (f *faultForm) plan(seed uint64) (list []Planned, err error) {
	times := max(1, f.Times)
	switch {
	case f.Only != "" && f.Only != "small" && f.Only != "large":
		return nil, fmt.Errorf("invalid only value %q: must be small or large", f.Only)
	case f.Times < 0 || times > FaultsMax:
		return nil, fmt.Errorf("invalid times %d: must be between 1 and %d", f.Times, FaultsMax)
	case times > 1 && f.Interval <= 0:
		return nil, fmt.Errorf("the every field is required when times is %d", times)
	case f.At < 0 || f.For < 0 || f.Interval < 0:
		return nil, errors.New("the at, for and every fields must not be negative")
	case times > 1 && (f.For == 0 || f.For > f.Interval):
		return nil, fmt.Errorf("the for field is required and must be at most %v (the value of every)",
			time.Duration(f.Interval))
	}

	for i := range times {
		cfg := f.config()
		cfg.Seed = seed + uint64(i)<<32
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

func (f *faultForm) config() FaultConfig {
	return FaultConfig{
		Kind:     f.Kind,
		Regions:  f.Regions.Count,
		Share:    f.Regions.Percent.fraction(),
		Named:    f.Named,
		Position: f.Position,
		Target:   f.Target,
		Nodes:    f.Nodes.Count,
		Part:     f.Nodes.Percent.fraction(),
		Rate:     f.Rate.fraction(),
		Delay:    time.Duration(f.Delay),
	}
}
