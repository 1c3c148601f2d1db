package report

import (
	"fmt"
	"io"
	"math"
	"strings"
	"text/tabwriter"

	"github.com/bizra/bizra/node/ui/theme"
)

// Scale describes the tree of federations for a number of devices. Package scale computes it.
type Scale struct {
	Schema      string       `json:"schema"`
	Assumptions Assumptions  `json:"assumptions"`
	Levels      []ScaleLevel `json:"levels"` // from the leaves up
	Runs        []Compared   `json:"runs"`
	Note        string       `json:"note"`      // what the metrics include
	DiskNote    string       `json:"disk_note"` // the same for stores and archives, and their totals
	// Curve has the levels for growing numbers of devices.
	Curve [][]ScaleLevel `json:"-"`
}

// Assumptions determine a tree.
type Assumptions struct {
	Devices      int64 `json:"devices"`
	ProofsPerDay int64 `json:"proofs_per_device_and_day"`
	LeafDevices  int64 `json:"devices_per_leaf"`
	Children     int64 `json:"children_per_parent"`
	KeepDays     int64 `json:"keep_days"` // for which voters keep entries; 0 if they keep all
}

// ScaleLevel is a level of a tree. Rate and costs are those of its fullest federation.
type ScaleLevel struct {
	Name        string  `json:"name"`
	Federations int64   `json:"federations"`
	Voters      int64   `json:"voters"`
	Rate        float64 `json:"entries_per_second"`
	Costs
	// StoreGB is the size at which a voter's stores stop growing. If it keeps all, it is their size after a year.
	StoreGB float64 `json:"store_gb"`
	// ArchiveGB is the daily growth of the federation's archives, which have each entry once.
	ArchiveGB float64 `json:"archive_gb_per_day"`
	Devices   int64   `json:"-"` // of the tree
}

// Costs are those of one voter, and of one proof that is submitted to it. A cost that a run did not measure is 0.
type Costs struct {
	Cores       float64 `json:"cores"`
	Mbits       float64 `json:"mbit_per_second"` // received
	DiskGB      float64 `json:"disk_gb_per_day"` // written, before packing and pruning
	BundleKB    float64 `json:"bundle_kb"`
	RootSeconds float64 `json:"seconds_to_root"` // median
}

// List returns the costs in the order of their fields.
func (c Costs) List() []float64 {
	return []float64{c.Cores, c.Mbits, c.DiskGB, c.BundleKB, c.RootSeconds}
}

// Compared is a real run, with what the formulas compute for it.
type Compared struct {
	Name     string  `json:"name"`
	Unseen   bool    `json:"unseen"`  // the formulas were not fitted on it
	Devices  float64 `json:"devices"` // of a tree with this load or, for a run of a tree, this depth
	Measured Costs   `json:"measured"`
	Computed Costs   `json:"computed"`
}

// Summary says in a sentence how big the tree is.
func (s *Scale) Summary() string {
	var federations, voters int64
	for _, l := range s.Levels {
		federations += l.Federations
		voters += l.Voters
	}
	return sprintf("%s: %s, %s, %d voters",
		formatCount(int(s.Assumptions.Devices), "device"), formatCount(len(s.Levels), "level"),
		formatCount(int(federations), "federation"), voters)
}

// Assumed lists the assumptions.
func (s *Scale) Assumed() string {
	a := s.Assumptions
	return sprintf("Each device sends %s per day. A leaf has up to %s, and a parent has up to %d children.",
		formatCount(int(a.ProofsPerDay), "proof"), formatCount(int(a.LeafDevices), "device"), a.Children)
}

// Grid is a table of strings. Its first row names the columns.
type Grid struct {
	Title, Note string
	Rows        [][]string
}

// formatNumber formats a number with three significant digits or more.
func formatNumber(v float64) string {
	magnitude := int(math.Floor(math.Log10(max(v, 1e-3))))
	decimals := max(0, min(3, 2-magnitude))
	return sprintf(fmt.Sprintf("%%.%df", decimals), v)
}

// Grids returns the tables of the levels, of their disks, and of the formulas' errors.
func (s *Scale) Grids() []Grid {
	costs := []string{"cores", "Mbit/s", "GB/day", "bundle KB", "s to root"}
	levels := Grid{
		"Cost per voter at each level",
		s.Note,
		[][]string{append([]string{"level", "federations", "entries/s"}, costs...)},
	}
	for _, l := range s.Levels {
		row := []string{l.Name, sprintf("%d", l.Federations), formatNumber(l.Rate)}
		for _, v := range l.List() {
			row = append(row, formatNumber(v))
		}
		levels.Rows = append(levels.Rows, row)
	}

	unseen := Grid{
		"Validation on held-out runs", "Each cell shows the measured value and the model's error.",
		[][]string{append([]string{"run"}, costs...)},
	}
	for _, r := range s.Runs {
		row := []string{r.Name, "", "", "", "", ""}
		for i, v := range r.Measured.List() {
			if v > 0 {
				row[1+i] = fmt.Sprintf("%s %+d%%", formatNumber(v), int(math.Round(100*(r.Computed.List()[i]/v-1))))
			}
		}
		if r.Unseen {
			unseen.Rows = append(unseen.Rows, row)
		}
	}

	return []Grid{levels, s.diskGrid(), unseen}
}

func (s *Scale) diskGrid() Grid {
	title := "Storage after one year with unlimited retention"
	if days := s.Assumptions.KeepDays; days > 0 {
		title = "Storage if voters keep entries for " + formatCount(int(days), "day")
	}

	rows := [][]string{{"level", "GB per voter", "GB/day into a federation's archives"}}
	for _, l := range s.Levels {
		rows = append(rows, []string{l.Name, formatNumber(l.StoreGB), formatNumber(l.ArchiveGB)})
	}
	return Grid{title, s.DiskNote, rows}
}

// Table writes the tree and the errors as text.
func (s *Scale) Table(w io.Writer) error {
	var t table
	t.wrapAt("", "", s.Summary()+". "+s.Assumed())
	for _, g := range s.Grids() {
		t.out.WriteString("\n" + g.Title + "\n")
		var aligned strings.Builder
		columns := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
		for _, row := range g.Rows {
			fmt.Fprintln(columns, strings.Join(row, "\t"))
		}

		_ = columns.Flush() // writing to memory does not fail
		for line := range strings.Lines(aligned.String()) {
			t.out.WriteString(strings.TrimRight(line, " \n") + "\n")
		}
		t.wrapAt("", "", g.Note)
	}

	_, err := t.out.WriteTo(w)
	return err
}

// HTML writes the tables and the plots as a single page that loads nothing else.
func (s *Scale) HTML(w io.Writer) error {
	return render(w, "scale", struct {
		*Scale
		Plots []*plot
	}{s, s.plots()})
}

// addRun draws a cost of a real run as a dot, unless the run did not measure it.
func (p *plot) addRun(run *Compared, cost float64) {
	if cost <= 0 {
		return
	}

	class := "ln bold"
	if run.Unseen {
		class = "m ink"
	}

	const exponentMax = 12 // where the axis ends
	at := theme.Point{X: min(exponentMax, math.Log10(run.Devices)), Y: cost}
	p.Dots = append(p.Dots, dot{Point: at, Class: class, Text: run.Name + ": " + formatNumber(cost)})
	p.most.Y = max(p.most.Y, cost)
}

// plots draws each cost against the logarithm of the number of devices.
func (s *Scale) plots() (list []*plot) {
	const ofVoter = 3 // the first costs; the others are those of a proof
	for i, title := range []string{
		"Cores per voter", "Network per voter (Mbit/s)", "Writes per voter (GB/day)", "Bundle size (KB)",
		"Time to root (seconds)",
	} {
		chart := &plot{Title: title, Text: "The cost levels off once the federation is full."}
		names := []string{"Leaf", "Parent of leaves", "Parent of parents"}
		if i >= ofVoter {
			chart.Text = "For a proof in a leaf. Each tree run is plotted at its depth; " +
				"it has shorter ledgers and fewer children."
			names = names[:1]
		}

		for k, text := range []string{"1", "1,000", "a million", "a billion", "10¹²"} {
			chart.xTicks = append(chart.xTicks, theme.Tick{At: float64(3 * k), Text: text})
		}

		for level, name := range names {
			var trees [][]ScaleLevel
			for _, levels := range s.Curve {
				if level < len(levels) {
					trees = append(trees, levels)
				}
			}
			addLine(chart, name, []string{"", "good", "wait"}[level], trees, func(l []ScaleLevel) (float64, float64) {
				return math.Log10(float64(l[0].Devices)), l[level].List()[i]
			})
		}

		for _, r := range s.Runs {
			chart.addRun(&r, r.Measured.List()[i])
		}

		list = append(list, chart)
	}

	return list
}
