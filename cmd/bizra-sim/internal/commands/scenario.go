package commands

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/twins"
)

// buildPlan returns the plan from a random draw, or from the scenario and the flags.
func (s *settings) buildPlan() (sim.Plan, error) { return s.buildPlanWithNodes(s.givenNodes()) }

// givenNodes returns the value of --nodes, or 0 without that flag.
func (s *settings) givenNodes() int {
	if s.given("nodes") {
		return s.nodes
	}
	return 0
}

// buildPlanWithNodes is buildPlan with a number of nodes. With 0, it takes that of the scenario.
func (s *settings) buildPlanWithNodes(nodes int) (sim.Plan, error) {
	if s.swarm {
		plan, err := sim.Swarm(s.seed)
		plan.Config.NoMemo = !s.memo
		return plan, err
	}

	scenario, err := s.expandScenario(nodes)
	if err != nil {
		return sim.Plan{}, err
	}

	plan, err := scenario.Plan(!s.small)
	if err != nil {
		return sim.Plan{}, usage.Mark(err)
	}
	plan.Config.NoMemo = !s.memo
	return plan, nil
}

// expandScenario returns the scenario with all flags applied. With 0 nodes, it keeps the scenario's number.
func (s *settings) expandScenario(nodes int) (*sim.Scenario, error) {
	scenario, err := sim.LoadScenario(s.scenario)
	if err != nil {
		return nil, usage.Mark(err)
	}
	if s.given("seed") {
		scenario.Seed = s.seed
	}

	size := scenario.SizeOf(!s.small)
	size.Nodes = cmp.Or(nodes, size.Nodes)
	size.Regions = cmp.Or(s.regions, size.Regions)
	size.Voters = cmp.Or(s.voters, size.Voters)
	size.Turns = cmp.Or(s.turns, size.Turns)
	size.Rate = cmp.Or(s.rate, size.Rate)
	size.Duration = cmp.Or(sim.Duration(s.duration), size.Duration)
	if s.given("locations") {
		size.Locations = splitLocations(s.locations)
	}
	if err := s.setShare(&size.Tree); err != nil {
		return nil, err
	}
	if !s.hasFaults() {
		return scenario, nil
	}

	// Whoever asks for two Byzantine regions does not want the default run's two on top of them.
	if !s.given("scenario") {
		scenario.Name = "custom"
		scenario.About = ""
		scenario.Faults = nil
		scenario.Patterns = false
	}
	if err := scenario.Add(s.faults, !s.small, s.given("duration")); err != nil {
		return nil, usage.Mark(err)
	}
	return scenario, nil
}

// splitLocations returns the names in a list such as "Paris, Hong Kong".
func splitLocations(list string) (names []string) {
	for name := range strings.SplitSeq(strings.ToLower(list), ",") {
		names = append(names, strings.Join(strings.Fields(name), "-"))
	}
	return names
}

// writeScenario prints the run that the flags describe as a scenario file.
func (s *settings) writeScenario(w io.Writer) error {
	if _, err := s.buildPlan(); err != nil {
		return err
	}

	scenario, err := s.expandScenario(s.givenNodes())
	if err != nil {
		return err
	}
	return scenario.Write(w, !s.small)
}

// setShare chooses the part of a tree that runs in this process.
func (s *settings) setShare(tree *sim.Tree) error {
	tree.Out = s.out
	tree.Replay = s.replay
	if s.share == "" {
		return nil
	}

	// Sscanf ignores what follows the numbers.
	_, err := fmt.Sscanf(s.share, "%d/%d", &tree.Share, &tree.Shares)
	if err != nil || s.share != fmt.Sprintf("%d/%d", tree.Share, tree.Shares) {
		return usagef("invalid --share %s: expected I/N, such as 0/10", s.share)
	}
	return nil
}

// catalog is the output of the scenarios command.
type catalog struct {
	Scenarios []about `json:"scenarios"`
	Faults    []about `json:"faults"`
}

type about struct {
	Name  string `json:"name"`
	About string `json:"about"`
}

func (d catalog) writeTable(w io.Writer) error {
	lines := func(list []about) (text string) {
		for _, x := range list {
			text += fmt.Sprintf("  %-18s %s\n", x.Name, x.About)
		}
		return text
	}
	_, err := fmt.Fprintf(w, "Scenarios:\n%s\nFaults:\n%s", lines(d.Scenarios), lines(d.Faults))
	return err
}

func newScenariosCommand() *cobra.Command {
	opts := &settings{}
	cmd := &cobra.Command{
		Use:   "scenarios",
		Short: "List built-in scenarios and faults",
		Long: "List the built-in scenarios for --scenario and the faults available in custom " +
			"scenario files.\nTo write your own, start by exporting a built-in scenario with --print-scenario.",
		Example: `  bizra-sim scenarios
  bizra-sim --scenario leader-churn --print-scenario > my.yaml
  bizra-sim scenarios --json | jq -r .scenarios[].name`,
		Args: rejectArguments,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var d catalog
			for _, name := range sim.ScenarioNames() {
				scenario, err := sim.LoadScenario(name)
				if err != nil {
					return err
				}
				d.Scenarios = append(d.Scenarios, about{name, scenario.About})
			}
			d.Scenarios = append(d.Scenarios, about{twins.ScenarioName, twinsAbout})

			kinds := sim.FaultKinds()
			for _, kind := range slices.Sorted(maps.Keys(kinds)) {
				d.Faults = append(d.Faults, about{kind, kinds[kind]})
			}
			return opts.print(cmd, d, d.writeTable)
		},
	}

	cmd.Flags().BoolVar(&opts.json, "json", false, "output as JSON")
	return cmd
}
