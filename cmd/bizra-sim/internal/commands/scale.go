package commands

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/fsm/children"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/sim/report"
	"github.com/bizra/bizra/sim/scale"
)

const treePart = "tree"

type scaleSettings struct {
	settings
	assumed   report.Assumptions
	devices   float64
	parts     []string
	data, add string
	keep      string
}

func newScaleCommand() *cobra.Command {
	opts := &scaleSettings{}
	defaults := scale.Default()
	cmd := &cobra.Command{
		Use:   "scale",
		Short: "Compute the tree of federations for a number of devices",
		Long: `scale prints the tree of federations for a number of devices, and what one voter of each level needs.
It answers at once, from formulas that were fitted on real runs. It also prints their errors on runs that they have
not seen.

--measure and --add renew those runs in ` + scale.File + `, or in the file that --data names.
--measure takes some minutes.`,
		Example: `  bizra-sim scale --nodes 8e9
  bizra-sim scale --nodes 5e6 --proofs 200 --html scale.html
  bizra-sim scale --keep 2d
  bizra-sim scale --measure leaf,root
  bizra-sim --scenario tree --json > tree.json && bizra-sim scale --add tree.json`,
		Args: noArguments,
		RunE: func(cmd *cobra.Command, _ []string) error { return opts.scale(cmd) },
	}

	f := cmd.Flags()
	f.Float64Var(&opts.devices, "nodes", float64(defaults.Devices), "number of devices")
	f.Int64Var(&opts.assumed.ProofsPerDay, "proofs", defaults.ProofsPerDay, "proofs that a device sends in a day")
	f.Int64Var(&opts.assumed.LeafDevices, "leaf", defaults.LeafDevices, "devices in a full leaf")
	f.Int64Var(&opts.assumed.Children, "children", defaults.Children, "children of a full parent")
	f.StringVar(&opts.keep, "keep", retention.Keep(defaults.KeepDays).String(),
		"`days` for which voters keep entries, such as 90d, or all")
	f.BoolVar(&opts.json, "json", false, "print JSON")
	f.StringVar(&opts.html, "html", "", "write a page with plots to this `file`")
	f.StringVar(&opts.data, "data", "", "use the runs in this `file` instead of the built-in ones")
	f.StringVar(&opts.add, "add", "", "add the run of a tree, from the `file` with its JSON")
	f.StringSliceVar(&opts.parts, "measure", nil,
		"make the runs of these `parts` again: all, or some of "+strings.Join(append(scale.Levels(), treePart), ","))
	return cmd
}

func (s *scaleSettings) scale(cmd *cobra.Command) error {
	assumed := s.assumed
	parts := append(scale.Levels(), treePart)
	if slices.Equal(s.parts, []string{"all"}) {
		s.parts = parts
	}

	keep, err := retention.ParseKeep(s.keep)
	assumed.KeepDays = int64(max(keep, 0))
	switch {
	case err != nil:
		return usagef("--keep %s: %v", s.keep, err)
	case math.IsNaN(s.devices) || s.devices < 1 || s.devices > scale.DevicesMax:
		return usagef("--nodes %g: it must be 1 to %g", s.devices, scale.DevicesMax)
	case min(assumed.ProofsPerDay, assumed.LeafDevices) < 1 || max(assumed.ProofsPerDay, assumed.LeafDevices) > 1e7:
		return usagef("--proofs %d, --leaf %d: each must be 1 to 10000000", assumed.ProofsPerDay, assumed.LeafDevices)
	case assumed.Children < 2 || assumed.Children > children.Max:
		return usagef("--children %d: it must be 2 to %d", assumed.Children, children.Max)
	case slices.ContainsFunc(s.parts, func(p string) bool { return !slices.Contains(parts, p) }):
		return usagef("--measure %s: it must be all, or some of %s",
			strings.Join(s.parts, ","), strings.Join(parts, ", "))
	}

	if s.add != "" || len(s.parts) > 0 {
		s.data = cmp.Or(s.data, scale.File)
	}

	runs, err := scale.Read(s.data)
	if err == nil {
		err = s.renew(cmd, runs)
	}
	if err != nil {
		return err
	}

	assumed.Devices = int64(s.devices)
	tree, err := runs.Tree(assumed)
	if err == nil && s.html != "" {
		err = report.WriteFile(s.html, tree.HTML)
	}
	if err != nil {
		return err
	}
	return s.print(cmd, tree, tree.Table)
}

// renew writes the file after each part, so that an interruption loses little.
func (s *scaleSettings) renew(cmd *cobra.Command, runs *scale.Runs) (err error) {
	for _, part := range s.parts {
		if part == treePart {
			err = s.measureTree(cmd, runs)
		} else {
			err = runs.Measure(cmd.Context(), part, func(format string, args ...any) { s.notef(cmd, format, args...) })
		}

		if err != nil {
			return err
		}
		if err := report.WriteFile(s.data, runs.Write); err != nil {
			return err
		}
	}

	if s.add == "" {
		return nil
	}
	if err := runs.AddFile(s.add); err != nil {
		return err
	}
	return report.WriteFile(s.data, runs.Write)
}

func (s *scaleSettings) measureTree(cmd *cobra.Command, runs *scale.Runs) error {
	s.notef(cmd, "tree: the scenario in its small size")
	one := settings{seed: 1}
	rep, err := one.child(cmd, "--scenario", treePart, "--small")
	if err != nil {
		return err
	}
	return runs.AddTree(rep)
}
