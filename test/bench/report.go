package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/bizra/bizra/internal/procfs"
)

// report contains all results of a run.
type report struct {
	Processor  string      `json:"processor"`
	Processors int         `json:"processors"`
	Kernel     string      `json:"kernel"`
	Go         string      `json:"go"`
	Versions   []string    `json:"versions"`        // of the other systems
	Workloads  []string    `json:"workloads"`       // what is counted, by system
	Promises   []string    `json:"promises"`        // what an acknowledgment means, by system
	Flags      string      `json:"flags,omitempty"` // of every voter
	Idle       idleCost    `json:"idle,omitzero"`
	Loads      []*compared `json:"loads"`
}

// systemNames returns the names of all systems, in the order of the table.
func systemNames() []string {
	return []string{"bizra", "baseline", "etcd", "tessera", "cometbft", "bound"}
}

// isRegion reports whether a system's operations are session transitions.
func isRegion(system string) bool { return system == "bizra" || system == "baseline" }

// compared contains the results of all systems for one load.
type compared struct {
	load
	Etcd     series `json:"etcd,omitzero"`
	Tessera  series `json:"tessera,omitzero"`
	Comet    series `json:"cometbft,omitzero"`
	Bizra    series `json:"bizra"`
	Baseline series `json:"baseline,omitzero"`
	Bound    series `json:"bound,omitzero"` // upper limit for any region; see [bound]
	// RateRatio and P50Ratio are bizra's values divided by etcd's.
	RateRatio float64 `json:"rate_ratio"`
	P50Ratio  float64 `json:"p50_ratio"`
}

// of returns the measurements of a system by its name.
func (c *compared) of(system string) *series {
	byName := map[string]*series{
		"etcd":     &c.Etcd,
		"tessera":  &c.Tessera,
		"cometbft": &c.Comet,
		"bizra":    &c.Bizra,
		"baseline": &c.Baseline,
		"bound":    &c.Bound,
	}
	return byName[system]
}

// series contains the results of one system for one load, and the medians of its rounds.
type series struct {
	Rounds  []measured `json:"rounds"`
	Rate    float64    `json:"per_second"`
	RateMin float64    `json:"per_second_min"`
	RateMax float64    `json:"per_second_max"`
	P50     float64    `json:"p50_ms"`
	P99     float64    `json:"p99_ms"`

	ServerMicros  float64 `json:"server_cpu_us"`
	BusiestMicros float64 `json:"busiest_server_cpu_us"`
	ClientMicros  float64 `json:"client_cpu_us"`
	IndexLag      float64 `json:"index_lag_seconds"`
	Behind        float64 `json:"behind_seconds"`
}

func (s *series) finish() {
	if len(s.Rounds) == 0 {
		return
	}

	rates := s.of(func(m measured) float64 { return m.Rate })
	s.Rate = median(rates)
	s.RateMin = rates[0]
	s.RateMax = rates[len(rates)-1]
	s.P50 = median(s.of(func(m measured) float64 { return m.P50 }))
	s.P99 = median(s.of(func(m measured) float64 { return m.P99 }))
	s.ServerMicros = median(s.of(func(m measured) float64 { return m.ServerMicros }))
	s.BusiestMicros = median(s.of(func(m measured) float64 { return m.BusiestMicros }))
	s.ClientMicros = median(s.of(func(m measured) float64 { return m.ClientMicros }))
	s.IndexLag = median(s.of(func(m measured) float64 { return m.IndexLag }))
	s.Behind = median(s.of(func(m measured) float64 { return m.Behind }))
}

// of returns one value of each round, sorted.
func (s *series) of(pick func(measured) float64) []float64 {
	numbers := make([]float64, len(s.Rounds))
	for i, m := range s.Rounds {
		numbers[i] = pick(m)
	}
	slices.Sort(numbers)
	return numbers
}

// median returns the median of sorted numbers. There must be at least one.
func median(sorted []float64) float64 {
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

func (r *report) describe(o options, systems []*entrant) {
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease") // the report can do without it
	r.Processor = procfs.Field("cpuinfo", "model name")
	r.Kernel = strings.TrimSpace(string(kernel))
	r.Processors = runtime.NumCPU()
	r.Go = runtime.Version()
	r.Flags = o.flags
	modules := map[string]string{
		"etcd":     "go.etcd.io/etcd/server/v3",
		"tessera":  "github.com/transparency-dev/tessera",
		"cometbft": "github.com/cometbft/cometbft",
	}

	build, ok := debug.ReadBuildInfo()
	if !ok {
		build = &debug.BuildInfo{}
	}

	for _, s := range systems {
		r.Workloads = append(r.Workloads, s.name+": "+s.workload)
		if s.promise != "" {
			r.Promises = append(r.Promises, s.name+": "+s.promise)
		}
		for _, m := range build.Deps {
			if m.Path == modules[s.name] {
				r.Versions = append(r.Versions, s.name+" "+m.Version)
			}
		}
	}
}

func (r *report) finish() {
	for _, c := range r.Loads {
		for _, name := range systemNames() {
			c.of(name).finish()
		}

		c.RateRatio = ratio(c.Bizra.Rate, c.Etcd.Rate)
		c.P50Ratio = ratio(c.Bizra.P50, c.Etcd.P50)
	}
}

// ratio returns a/b, or 0 if b is 0.
func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// spread returns the range of the rates, in percent of the median.
func (s *series) spread() string {
	if s.Rate == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f %%", math.Round(100*(s.RateMax-s.RateMin)/s.Rate))
}

const tableLegend = `Numbers are medians of rounds. An operation of bizra is a transition:
one tool call, with the result of the previous one. So transitions/s equals tool calls/s.
A round ends when the call index has caught up, so the rate includes "index lag".
CPU time is per operation, and also includes "behind": the time until every other server has caught up.
"busiest" is the CPU time of the server that used the most, and "cpu" is that of all servers + all clients.
`

const finalityLegend = `4x1, 4x3 and 10x1 are the regions and the voters of each, with attachments and the call index.
Rates and latencies end at finality: a quorum of regions has signed a certificate, or a quorum of validators
a block. On both sides, waiting clients send their next request after that, and the others after the acknowledgment.
In the loads "all regions", the regions share the clients evenly. In the others, one region has them all.
CometBFT's clients are always spread evenly over its validators.
`

// writeRow writes one system's results, if it took part.
func (c *compared) writeRow(w io.Writer, system string) {
	s := c.of(system)
	if len(s.Rounds) == 0 {
		return
	}

	calls := "-"
	if isRegion(system) {
		calls = fmt.Sprintf("%.0f", s.Rate)
	}

	fmt.Fprintf(w, "%s\t%s\t%.0f\t%s\t%.0f\t%s\t%.2f\t%.2f\t%.0f+%.0f\t%.2f\t%.1f\t\n",
		c.Name, system, s.Rate, calls, s.BusiestMicros, s.spread(), s.P50, s.P99,
		s.ServerMicros, s.ClientMicros, s.IndexLag, s.Behind)
}

// writeRatios compares a build of bizra with each system that follows it in [systemNames] and took part.
func (c *compared) writeRatios(w io.Writer, build string) {
	ours := c.of(build)
	names := systemNames()
	for _, other := range names[slices.Index(names, build)+1:] {
		theirs := c.of(other)
		if len(ours.Rounds) == 0 || len(theirs.Rounds) == 0 {
			continue
		}

		fmt.Fprintf(w, "%s\t%s/%s\t%.2f\t%.2f\t%.2f\t%.2f\t\n", c.Name, build, other,
			ratio(ours.Rate, theirs.Rate),
			ratio(ours.BusiestMicros, theirs.BusiestMicros),
			ratio(ours.P50, theirs.P50),
			ratio(ours.ServerMicros+ours.ClientMicros, theirs.ServerMicros+theirs.ClientMicros))
	}
}

func (r *report) table(w io.Writer) error {
	fmt.Fprintf(w, "%s, %d processors, Linux %s, %s\n",
		r.Processor, r.Processors, r.Kernel, strings.Join(append([]string{r.Go}, r.Versions...), ", "))
	if r.Idle.MemoryBytes > 0 {
		fmt.Fprintln(w, r.Idle)
	}
	fmt.Fprint(w, tableLegend)
	if slices.ContainsFunc(r.Loads, func(c *compared) bool { return c.Setup.measuresFinality() }) {
		fmt.Fprint(w, finalityLegend)
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\nload\tsystem\toperations/s\ttool calls/s\tbusiest µs\tspread\tp50 ms\tp99 ms\tcpu µs\t"+
		"index lag s\tbehind s\t")
	for _, c := range r.Loads {
		for _, name := range systemNames() {
			c.writeRow(t, name)
		}
	}

	fmt.Fprintln(t, "\nload\tratio of medians\trate\tbusiest\tp50\tcpu\t")
	for _, c := range r.Loads {
		c.writeRatios(t, "bizra")
		c.writeRatios(t, "baseline")
	}
	if err := t.Flush(); err != nil {
		return err
	}

	_, err := fmt.Fprintf(w, "\nWhat is counted:\n- %s\n\nWhat an acknowledgment means:\n- %s\n",
		strings.Join(r.Workloads, "\n- "), strings.Join(r.Promises, "\n- "))
	return err
}

func (r *report) write(path string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err == nil {
		err = os.WriteFile(path, append(text, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("write what was measured: %w", err)
	}
	return nil
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
