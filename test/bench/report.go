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

	"github.com/bizra/bizra/internal/proc"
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
	IdleBytes  int64       `json:"idle_voter_bytes"`
	Loads      []*compared `json:"loads"`
	Aims       []aim       `json:"aims,omitempty"` // those whose loads were measured
}

// aim is a ratio of two rates that a region should reach.
type aim struct {
	Name     string  `json:"name"`
	Least    float64 `json:"at_least"`
	Measured float64 `json:"measured"`
}

// compared contains the results of all systems for one load.
type compared struct {
	load
	Etcd    series `json:"etcd,omitzero"`
	Tessera series `json:"tessera,omitzero"`
	Comet   series `json:"cometbft,omitzero"`
	Bizra   series `json:"bizra"`
	Bound   series `json:"bound,omitzero"` // upper limit for any region; see [bound]
	// RateRatio and P50Ratio are bizra's values divided by etcd's. PutsRatio divides bizra's rate by etcd's best rate
	// of single puts in any load.
	RateRatio float64 `json:"rate_ratio"`
	P50Ratio  float64 `json:"p50_ratio"`
	PutsRatio float64 `json:"single_puts_ratio"`
}

// of returns the measurements of a system by its name.
func (c *compared) of(system string) *series {
	byName := map[string]*series{
		"etcd":     &c.Etcd,
		"tessera":  &c.Tessera,
		"cometbft": &c.Comet,
		"bizra":    &c.Bizra,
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

	ServerMicros float64 `json:"server_cpu_us"`
	ClientMicros float64 `json:"client_cpu_us"`
	Behind       float64 `json:"behind_seconds"`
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
	s.ClientMicros = median(s.of(func(m measured) float64 { return m.ClientMicros }))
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
	r.Processor = proc.Field("cpuinfo", "model name")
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
	var puts float64             // etcd's best rate of single puts
	var together, alone float64  // bizra's best rates in batches
	crowd := map[setup]float64{} // its ratio with most clients
	for _, c := range r.Loads {
		for _, s := range []string{"etcd", "tessera", "cometbft", "bizra", "bound"} {
			c.of(s).finish()
		}

		c.RateRatio = ratio(c.Bizra.Rate, c.Etcd.Rate)
		c.P50Ratio = ratio(c.Bizra.P50, c.Etcd.P50)
		switch {
		case c.PerRequest == 1:
			puts = max(puts, c.Etcd.Rate)
			if c.Clients == clientsMax && !c.OwnSDKs {
				crowd[c.Setup] = c.RateRatio
			}
		case c.Clients*c.sessions() == 1:
			alone = max(alone, c.Bizra.Rate)
		default:
			together = max(together, c.Bizra.Rate)
		}
	}

	for _, c := range r.Loads {
		c.PutsRatio = ratio(c.Bizra.Rate, puts)
	}
	r.Aims = slices.DeleteFunc([]aim{
		{"one session alone in batches, of the best rate of many sessions", 0.5, ratio(alone, together)},
		{"256 clients, of etcd's rate", 1, crowd[setupPlain]},
		{"256 clients with default texts and the index, of etcd's rate", 0.7, crowd[setupDefaults]},
		{"the best rate of many sessions in batches, of etcd's best rate of single puts", 2, ratio(together, puts)},
	}, func(a aim) bool { return a.Measured == 0 })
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

func (r *report) table(w io.Writer) error {
	fmt.Fprintf(w, "%s, %d processors, Linux %s, %s\n",
		r.Processor, r.Processors, r.Kernel, strings.Join(append([]string{r.Go}, r.Versions...), ", "))
	fmt.Fprintf(w,
		"medians of rounds; an idle voter takes %s of memory; ratio: bizra's rate divided by this system's; cpu: "+
			"of servers + clients, for one operation\n\n",
		mebibytes(r.IdleBytes))
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	shown := []string{"bizra"}
	titles := "\tbizra transitions/s\tspread\tp50 ms\tp99 ms\tcpu µs"
	for _, other := range [][2]string{
		{"etcd", "puts"},
		{"tessera", "entries"},
		{"cometbft", "transactions"},
		{"bound", "proofs"},
	} {
		if slices.ContainsFunc(r.Loads, func(c *compared) bool { return len(c.of(other[0]).Rounds) > 0 }) {
			shown = append(shown, other[0])
			titles += fmt.Sprintf("\t%s %s/s\tspread\tp50 ms\tp99 ms\tcpu µs\tratio", other[0], other[1])
		}
	}

	fmt.Fprintln(t, titles+"\tp50 ratio to etcd\tof its best single puts\tbehind s\t")
	for _, c := range r.Loads {
		fmt.Fprint(t, c.Name)
		for i, name := range shown {
			s := c.of(name)
			if len(s.Rounds) == 0 && i > 0 {
				fmt.Fprint(t, strings.Repeat("\t-", 6))
				continue
			}
			fmt.Fprintf(t, "\t%.0f\t%s\t%.2f\t%.2f\t%.0f+%.0f",
				s.Rate, s.spread(), s.P50, s.P99, s.ServerMicros, s.ClientMicros)
			if i > 0 {
				fmt.Fprintf(t, "\t%.2f", ratio(c.Bizra.Rate, s.Rate))
			}
		}

		fmt.Fprintf(t, "\t%.2f\t%.2f\t%.1f\t\n", c.P50Ratio, c.PutsRatio, c.Bizra.Behind)
	}

	if err := t.Flush(); err != nil {
		return err
	}

	fmt.Fprintln(w)
	for _, a := range r.Aims {
		verdict := "met"
		if a.Measured < a.Least {
			verdict = "MISSED"
		}
		fmt.Fprintf(w, "aim: %s: at least %.2f, measured %.2f: %s\n", a.Name, a.Least, a.Measured, verdict)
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
