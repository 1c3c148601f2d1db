package report

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/bizra/bizra/node/ui/theme"
	"github.com/bizra/bizra/sim/geo"
)

// fullReport returns a report in which every field is set.
func fullReport() *Report {
	r := &Report{
		Schema:        Schema,
		Engine:        EngineReal,
		Scenario:      "a <b>bold</b> scenario",
		Seed:          7,
		Blueprint:     true,
		Nodes:         10_000,
		Regions:       100,
		Voters:        500,
		ReadReplicas:  9500,
		Quorum:        67,
		Routers:       10_000,
		Certificates:  20,
		PropagationMS: Quantiles{80, 120, 140, 180},
		LimitMS:       130,
		Ratio:         1.08,
		Proofs: Proofs{
			Submitted:   2000,
			Committed:   1999,
			Attested:    1999,
			Denied:      1,
			Bad:         1,
			Transitions: 1600,
			Licensed:    360,
			Sessions:    170,
			Trades:      200,
		},
		DeniedByGate:   map[string]int{"budget": 1, "fate": 0},
		FatePassRate:   new(0.995),
		Epochs:         []Epoch{{Region: "r001", Number: 1, Holders: 9, Scarce: true, Gini: 0.312, LargestShare: 0.25}},
		Rate:           400,
		WorkSeconds:    5,
		Working:        Working{Regions: 20, AtOnce: 1, Share: 0.01},
		VirtualSeconds: 40,
		WallSeconds:    100.5,
		CPUSeconds:     190,
		PeakRSSBytes:   4 << 30,
		GoroutinesMax:  400_000,
		Phases:         []Phase{{"bootstrap", 20, 38}, {"settling", 30.5, 60}, {"working", 50, 92}},
		Machine: Machine{
			CPUs:   2,
			Model:  "A Processor Of Some Name",
			Memory: 16 << 30,
			Go:     "go1.26",
			OS:     "linux",
			Arch:   "amd64",
		},
		Invariants: []Invariant{
			{"no conflicting certificates", 200_000, 0},
			{"committed proofs survive", 12, 1},
			{"Gini is within the limit", 4, 0},
		},
		Faults: []Fault{
			{Name: "halves", What: "a partition", Count: 3, TookEffect: true, From: 2, Until: 8},
			{Name: "crash", What: "a fault without effect", From: 3, Until: 3, Regions: []string{"r001"}},
		},
		Settings:   []Setting{{"seal interval", "16s", "1s", "twenty certificates are asked for"}},
		Memo:       []Memo{{"certificate", 20, 199_980}},
		Violations: 1,
		Broken: []Violation{
			{
				Invariant: "committed proofs survive",
				At:        12.5,
				What:      "entry 7 of r003 is lost",
				Last:      []Event{{12.4, "begins: halves"}, {12.5, "r003-2 crashes"}},
			},
		},
		Findings: []string{"no quorum while two thirds were silent"},
		Events:   []Event{{12.4, "begins: halves"}, {12.5, "broken: committed proofs survive"}},
		Traffic: Traffic{
			MessagesPerNode:          1234.5,
			BytesPerNode:             1 << 20,
			Copies:                   300_000,
			Duplicates:               100_000,
			CopiesPerNodeCertificate: 1.5,
			DuplicatesPerDelivery:    0.5,
			Protocols:                []Protocol{{"/bizra/gossip/1.0.0", 12_345_678, 1 << 33}},
		},
		Spread: Spread{
			Pairs:        199_980,
			WithinFactor: 1.25,
			WithinPart:   0.993,
			NearPairs:    70_000,
			NearLate:     3,
			InReach:      100_000,
			InTime:       99_999,
		},
		Example: &Example{
			Region: "r001", Size: 9, From: "frankfurt",
			Places: map[string]Arrival{
				"frankfurt": {300, 300, 2},
				"sydney":    {300, 300, 128},
				"tokyo":     {Nodes: 300},
			},
		},
	}

	for _, name := range []string{TimingReceipt, TimingCertificate, TimingPropagation, TimingAttestation} {
		r.Timings = append(r.Timings, Timing{
			Name:  name,
			What:  "from one thing → another",
			Count: 2000,
			Took:  Quantiles{100, 200, 1300, 4000},
			Limit: Quantiles{90, 100, 110, 120},
			Ratio: 1.1,
		})
	}

	for i := range 101 {
		r.Spread.Curve = append(r.Spread.Curve, Point{float64(i) * 1.4, float64(i) / 100})
		r.Spread.Limit = append(r.Spread.Limit, Point{float64(i) * 1.3, float64(i) / 100})
		r.Timeline = append(r.Timeline, Moment{
			At:      float64(i),
			NodesUp: 10_000 - i%5,
			Stages:  Stages{20 * i, 19 * i, 18 * i},
		})
	}

	for n := 1; n <= 33; n++ {
		place := geo.Cities()[n-1].Name
		r.ByRegion = append(r.ByRegion, Region{
			Name:         fmt.Sprintf("r%03d", n),
			Place:        place,
			Certificates: n % 3,
			MedianMS:     float64(150 + 5*n),
			LimitMS:      float64(140 + 4*n),
			LastMS:       120,
		})
	}

	return r
}

// TestTable checks that the table fits into 80 columns and contains the important results.
func TestTable(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	if err := fullReport().Table(&b); err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(b.String()) {
		if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); n > tableWidth || strings.TrimRight(line, " \n") != strings.TrimRight(line, "\n") {
			t.Errorf("%d columns, or blanks at the end: %q", n, line)
		}
	}

	for _, want := range []string{
		"10,000 (10,000 running GossipSub routers)", "2,000 submitted, 1,999 committed", "199,980 reused",
		"took effect 3 times",
		"had no effect", "BROKEN", "seed 7", "12.5s", "entry 7 of r003 is lost", "1 invariant violated",
		"begins: halves",
		"r003-2 crashes", "found no quorum while", "12,345,678 messages", "4.0 GiB", "99.30%",
		"budget 1, fate 0", "pass rate: 99.50%", "Gini coefficient was at most 0.312", "1 of 100 active concurrently (1.00%)", "1,600 transitions",
		"99.9% of deliveries met the target",
	} {
		if !strings.Contains(strings.Join(strings.Fields(b.String()), " "), want) {
			t.Errorf("the table lacks %q:\n%s", want, b.String())
		}
	}
}

// TestFormats_ShowHowRunEnded checks the verdict for each way in which a run can end.
func TestFormats_ShowHowRunEnded(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		change func(*Report)
		says   string
		ok     bool
	}{
		{
			func(r *Report) { r.Violations, r.Broken, r.Invariants[1].Violations = 0, nil, 0 }, "every invariant held",
			true,
		},
		{func(r *Report) {
			r.Violations = 0
			r.Broken = nil
			r.Interrupted = true
		}, "INTERRUPTED", false},
		{func(r *Report) {
			r.Violations = 0
			r.Broken = nil
			r.Failure = "the disk is full"
		}, "the disk is full", false},
		{func(*Report) {}, "1 invariant violated", false},
	} {
		r := fullReport()
		c.change(r)
		var b, page bytes.Buffer
		if err := r.Table(&b); err != nil {
			t.Fatal(err)
		}
		if err := r.HTML(&page); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(b.String(), c.says) || r.OK() != c.ok || strings.Contains(page.String(), `<h1 class="stop">`) == c.ok {
			t.Errorf("%q, %v, want %q, %v", b.String(), r.OK(), c.says, c.ok)
		}
	}
}

// TestFormats_NeverShowUncheckedInvariantAsHeld checks that no format says of an invariant without checks that it held.
func TestFormats_NeverShowUncheckedInvariantAsHeld(t *testing.T) {
	t.Parallel()
	r := &Report{Invariants: []Invariant{{Name: "credits are conserved"}}}
	asJSON := func(w io.Writer) error { return json.NewEncoder(w).Encode(r) }
	for format, c := range map[string]struct {
		write func(io.Writer) error
		want  []string
	}{
		"text": {
			r.Table,
			[]string{
				"credits are conserved not checked", "0 invariants held, 1 not checked", "pass rate: not measured",
				"No epoch ended, so Gini has no verdict",
			},
		},
		"HTML": {r.HTML, []string{"<small>not checked</small>", "1 invariant not checked"}},
		"JSON": {
			asJSON,
			[]string{`"checks":0,"violations":0,"status":"not checked"`, `"fate_pass_rate":null`, `"gini":null`},
		},
	} {
		var b bytes.Buffer
		if err := c.write(&b); err != nil {
			t.Fatal(err)
		}

		text := strings.Join(strings.Fields(b.String()), " ")
		for _, want := range c.want {
			if !strings.Contains(text, want) {
				t.Errorf("%s lacks %q:\n%s", format, want, text)
			}
		}

		for _, bad := range []string{"checks held", "every invariant held", ">held", `"status":"held"`} {
			if strings.Contains(text, bad) {
				t.Errorf("%s has %q", format, bad)
			}
		}
	}
}

// TestHTML checks that the page is a single file, loads nothing else, has every plot and escapes all text.
func TestHTML(t *testing.T) {
	t.Parallel()
	r := fullReport()
	var b bytes.Buffer
	if err := r.HTML(&b); err != nil {
		t.Fatal(err)
	}

	page := b.String()
	if n := strings.Count(page, `<div class="plot">`); n != 4 {
		t.Errorf("%d plots, want 4", n)
	}

	for _, want := range []string{
		">99.5%</b>", "no owner held more than 25% of the licensed GPUs", Model, "active concurrently: 1 of 100", "<span>Budget</span>", theme.CSS(),
		"From Frankfurt, one certificate reached 1 of 3 locations", "Sydney: 300 of 300 nodes after 128 ms",
		"Tokyo: 0 of 300 nodes<",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %q", want)
		}
	}

	for _, bad := range []string{
		"<b>bold", "src=", `rel="stylesheet"`, "ZgotmplZ", "%!", "@import", "url(", "NaN", "Inf",
	} {
		if strings.Contains(page, bad) {
			t.Errorf("the page has %q", bad)
		}
	}

	_, body, _ := strings.Cut(page, "</head>")
	body, _, _ = strings.Cut(body, "</html>")
	for d := xml.NewDecoder(strings.NewReader(body)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("the page is not well-formed: %v", err)
		}
	}
}

// TestSummary checks the first sentence and the verdicts, and that every format has them.
func TestSummary(t *testing.T) {
	t.Parallel()
	const calm = "10,000 nodes in 100 regions attested all 1,999 valid proofs, denied all 2 invalid ones and lost none."
	lie := Lie{Regions: []string{"r007"}, Did: "rewrote history", At: 10, CertificatesAfter: 1}
	for name, c := range map[string]struct {
		change           func(*Report)
		begins, verdicts string // verdicts: + is met, - is missed, ? is not tested
	}{
		"calm":  {func(*Report) {}, calm, "+?-++"},
		"small": {func(r *Report) { r.Nodes = 400 }, "400 nodes in", "??-++"},
		"fast":  {func(r *Report) { r.PropagationMS.P99 = 99 }, calm, "+?+++"},
		"one region": {func(r *Report) {
			r.PropagationMS.P99 = 99
			r.Regions = 1
			r.Quorum = 1
		}, "10,000 nodes in 1 region committed 1,999 valid proofs", "+??++"},
		"fast but lost": {func(r *Report) { r.PropagationMS.P99, r.Spread.Missing = 99, 3000 }, calm, "+?-++"},
		"unfair":        {func(r *Report) { r.Epochs[0].Gini, r.FatePassRate = 0.351, new(0.99999) }, calm, "+?---"},
		"no work":       {func(r *Report) { r.Epochs, r.FatePassRate = nil, nil }, calm, "+?-??"},
		"faults":        {func(r *Report) { r.Faults = fullReport().Faults }, "The run injected a partition; 10,000 nodes", "+?-++"},
		"interrupted":   {func(r *Report) { r.Interrupted = true }, "The run was interrupted", "??-??"},
		"failed": {
			func(r *Report) { r.Failure = "the disk is full" },
			"The run of 10,000 nodes in 100 regions failed: the disk is full.", "-?-??",
		},
		"broken": {
			func(r *Report) { r.Violations, r.Broken, r.Lies = 1, fullReport().Broken, []Lie{lie} },
			"The invariant “committed proofs survive” was violated", "---??",
		},
		"a liar": {
			func(r *Report) { r.Lies = []Lie{lie} },
			"Among 10,000 nodes, region r007 rewrote history; the 99 honest regions attested all 1,999", "++-++",
		},
		"a last lie": {func(r *Report) { r.Lies = []Lie{{Regions: lie.Regions}} }, "Among 10,000 nodes", "+?-++"},
		"no demand":  {func(r *Report) { r.Epochs[0].Scarce = false }, calm, "+?-?+"},
		"a stall": {func(r *Report) {
			r.Lies = []Lie{lie}
			r.Findings = []string{"stalled"}
		}, "Among 10,000 nodes, region r007 rewrote history, so attestation stalled", "+--++"},
		"colluders": {
			func(r *Report) { r.Lies, r.Invariants[0].Violations = []Lie{lie}, 1 },
			"The invariant “no conflicting certificates” was violated, as expected: region r007", "?--??",
		},
	} {
		r := fullReport()
		r.Violations, r.Broken, r.Findings, r.Faults, r.Invariants[1].Violations = 0, nil, nil, nil, 0
		r.FatePassRate = new(1.0)
		r.Proofs.Bad = 2
		r.Proofs.Denied = 2
		c.change(r)
		var verdicts string
		for _, x := range r.verdicts() {
			verdicts += map[string]string{Met: "+", Missed: "-", NotTested: "?"}[x.Verdict]
		}

		if !strings.HasPrefix(r.Summary(), c.begins) || verdicts != c.verdicts+"??" { // none of these runs is a day with faults
			t.Errorf("%s: %q with verdicts %s, want %q with %s??", name, r.Summary(), verdicts, c.begins, c.verdicts)
		}

		var text, page, asJSON bytes.Buffer
		if err := errors.Join(r.Brief(&text), r.HTML(&page), json.NewEncoder(&asJSON).Encode(r)); err != nil {
			t.Fatal(err)
		}
		if s := r.Summary(); !strings.Contains(strings.Join(strings.Fields(text.String()), " "), s) || !strings.Contains(page.String(), ">"+s+"</h1>") ||
			!strings.HasPrefix(asJSON.String(), `{"summary":"`+s) {
			t.Errorf("%s: a format lacks %q", name, s)
		}
	}
}

// TestFormats_ShowEachTimingUnderItsName gives each timing a value of its own, and looks for it under its name in every format.
func TestFormats_ShowEachTimingUnderItsName(t *testing.T) {
	t.Parallel()
	r := fullReport()
	r.Timings = nil
	names := []string{TimingReceipt, TimingAttestation, TimingCertificate, TimingPropagation, TimingFailover}
	for i, name := range names {
		value := float64(700 + i)
		r.Timings = append(r.Timings, Timing{Name: name, Count: 2, Took: Quantiles{value, value, value, value}})
	}

	var brief, page, figures, asJSON bytes.Buffer
	if err := errors.Join(r.Brief(&brief), r.HTML(&page), CSV(&figures, r), json.NewEncoder(&asJSON).Encode(r)); err != nil {
		t.Fatal(err)
	}

	for i, name := range names {
		for text, pattern := range map[*bytes.Buffer]string{
			&brief:   `(?m)^%s .*p50 %d ms`,
			&page:    `(?i)<b>%s</b>.*>%d<`,
			&figures: `,%s ms,p50,%d\n`,
			&asJSON:  `"name":"%s",[^}]*"p50":%d,`,
		} {
			isLeftOut := text == &brief && name == TimingCertificate
			if want := fmt.Sprintf(pattern, name, 700+i); !isLeftOut && !regexp.MustCompile(want).Match(text.Bytes()) {
				t.Errorf("no %s in %.60q", want, text)
			}
		}
	}
}

// TestBrief_StatesWhatLatenciesOmit checks that the terminal says what the latencies and the fault times leave out.
func TestBrief_StatesWhatLatenciesOmit(t *testing.T) {
	t.Parallel()
	r := fullReport()
	r.Violations, r.Broken, r.Findings, r.Invariants[1].Violations = 0, nil, nil, 0
	r.Blueprint = false
	r.Proofs.Attested, r.Proofs.Failed = 1900, 10
	r.Faults[0].CutShort = true
	r.Lies = []Lie{{Regions: []string{"r007"}, Did: "lied", Unheard: true}}

	var brief bytes.Buffer
	if err := r.Brief(&brief); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"left 10 without a response", "99 proofs were never attested", "cut short by the end of the workload",
		"lied, which reached no honest region", "500 voters and 9,500 read replicas in 100 regions",
		"400 proofs per second for 5s", Model,
	} {
		if !strings.Contains(strings.Join(strings.Fields(brief.String()), " "), want) {
			t.Errorf("the answer lacks %q:\n%s", want, &brief)
		}
	}
}

func TestTargets_OmitUntestedOnes(t *testing.T) {
	t.Parallel()
	for blueprint, want := range map[bool]int{true: 3, false: 0} {
		r := fullReport()
		r.Violations, r.Broken, r.Invariants[1].Violations = 0, nil, 0
		r.Nodes = 400
		r.Blueprint = blueprint

		var brief, page bytes.Buffer
		if err := errors.Join(r.Brief(&brief), r.HTML(&page)); err != nil {
			t.Fatal(err)
		}

		text := brief.String() + page.String()
		if len(r.Targets()) != want || strings.Contains(text, "10,000 nodes") || strings.Contains(text, "Gini at most") != blueprint {
			t.Errorf("with blueprint %t, the targets are %+v, want %d, in:\n%s", blueprint, r.Targets(), want, &brief)
		}
	}
}

// TestFormats_WriteEmptyReport writes the report of a run that ended at once, in every format.
func TestFormats_WriteEmptyReport(t *testing.T) {
	t.Parallel()
	r := &Report{Schema: Schema, Interrupted: true}
	for _, write := range []func(io.Writer) error{
		r.Brief, r.Table, r.HTML, func(w io.Writer) error { return CSV(w, r) }, NewRuns(nil).Table,
		NewRuns([]*Report{r}).Table,
	} {
		var b bytes.Buffer
		if err := write(&b); err != nil || b.Len() == 0 || strings.Contains(b.String(), "NaN") {
			t.Errorf("write an empty report: %v, %q; want some output without NaN", err, b.String())
		}
	}
}

// TestJSON checks the top-level members that other programs use.
func TestJSON(t *testing.T) {
	t.Parallel()
	text, err := json.Marshal(fullReport())
	if err != nil {
		t.Fatal(err)
	}

	var v map[string]json.RawMessage
	if err := json.Unmarshal(text, &v); err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]string{
		"schema":               `"bizra-sim/1"`,
		"nodes":                "10000",
		"regions":              "100",
		"voters":               "500",
		"certificates":         "20",
		"propagation_ms":       `{"p50":80,"p90":120,"p99":140,"max":180}`,
		"propagation_limit_ms": "130",
		"propagation_excess":   "1.08",
		"wall_seconds":         "100.5",
		"peak_rss_bytes":       "4294967296",
		"violations":           "1",
		"denied_by_gate":       `{"budget":1,"fate":0}`,
		"fate_pass_rate":       "0.995",
		"gini":                 "0.312",
		"regions_working":      `{"at_some_time":20,"at_once":1,"share_at_once":0.01}`,
	} {
		if string(v[name]) != want {
			t.Errorf("%s is %s, want %s", name, v[name], want)
		}
	}
}

// TestCSV checks that there is one header and that no two lines have the same name.
func TestCSV(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	if err := CSV(&b, fullReport(), fullReport()); err != nil {
		t.Fatal(err)
	}

	rows, err := csv.NewReader(&b).ReadAll()
	if err != nil || len(rows) < 100 {
		t.Fatalf("%d rows, %v", len(rows), err)
	}

	seen := map[string]int{}
	for _, row := range rows[1:] {
		seen[row[1]+"/"+row[2]]++
	}

	for name, n := range seen {
		if n != 2 {
			t.Errorf("%s stands there %d times for two runs", name, n)
		}
	}
}

func TestQuantilesOf(t *testing.T) {
	t.Parallel()
	var d []time.Duration
	for i := range 1000 {
		d = append(d, time.Duration(1000-i)*time.Millisecond)
	}

	if q := QuantilesOf(d); q != (Quantiles{500, 900, 990, 1000}) {
		t.Errorf("QuantilesOf = %+v, want 500, 900, 990 and 1000", q)
	}
	if q := QuantilesOf(nil); q != (Quantiles{}) {
		t.Errorf("of nothing: %+v", q)
	}
	if q := QuantilesOf([]time.Duration{time.Second}); q != (Quantiles{1000, 1000, 1000, 1000}) {
		t.Errorf("of one: %+v", q)
	}
}

// TestFitLine checks the slope and the confidence band. The values of the second case were computed by hand.
func TestFitLine(t *testing.T) {
	t.Parallel()
	near := func(a, b float64) bool { return math.Abs(a-b) < 1e-3 }
	if f := FitLine([]float64{1, 2, 3, 4}, []float64{3, 5, 7, 9}); !near(f.Slope, 2) || !near(f.Intercept, 1) || !near(f.Band, 0) {
		t.Errorf("FitLine of exact points = %+v, want slope 2, intercept 1 and no band", f)
	}

	// Slope 0.6, residuals 0.2, −0.4, 0.2… : sum of squares 0.8 over 3 degrees, t 3.182, over √10.
	f := FitLine([]float64{1, 2, 3, 4, 5}, []float64{1, 2, 2, 4, 3})
	if !near(f.Slope, 0.6) || !near(f.Intercept, 0.6) || !near(f.Band, 3.182*math.Sqrt(1.6/3)/math.Sqrt(10)) {
		t.Errorf("FitLine of scattered points = %+v, want slope 0.6, intercept 0.6 and band 0.735", f)
	}

	for _, x := range [][]float64{nil, {1}, {2, 2}} {
		if f := FitLine(x, x); f.Slope != 0 || f.Band != 0 {
			t.Errorf("of %v: %+v", x, f)
		}
	}
}

// TestMeasure_ReportsMissedBenchmarks checks that missed benchmarks are reported.
func TestMeasure_ReportsMissedBenchmarks(t *testing.T) {
	t.Parallel()
	good := fullReport()
	good.Violations = 0
	good.Broken = nil
	good.Spread.NearLate = 0
	bounds := Bounds{WallSeconds: 120, WallMoonshot: 60, GiB: 5, GiBMoonshot: 4}
	for name, c := range map[string]struct {
		change func(*Report)
		missed string
	}{
		"good":        {func(*Report) {}, ""},
		"unchecked":   {func(r *Report) { r.Invariants = []Invariant{{}} }, "unchecked invariants"},
		"easy":        {func(r *Report) { r.Proofs.Transitions = 1399 }, "committed transitions"},
		"refusing":    {func(r *Report) { r.FatePassRate = new(0.989) }, "FATE"},
		"no FATE":     {func(r *Report) { r.FatePassRate = nil }, "FATE"},
		"slow":        {func(r *Report) { r.WallSeconds = 121 }, "wall"},
		"large":       {func(r *Report) { r.PeakRSSBytes = 5<<30 + 1<<20 }, "peak memory"},
		"late":        {func(r *Report) { r.Spread.NearLate = 1 }, "near pairs"},
		"far":         {func(r *Report) { r.Spread.WithinPart = 0.98 }, "pairs within"},
		"broken":      {func(r *Report) { r.Violations = 2 }, "violations"},
		"interrupted": {func(r *Report) { r.Interrupted = true }, "violations"},
		"certificate": {func(r *Report) { r.Timings[1].Ratio = 1.31 }, "certificate"},
	} {
		r := *good
		r.Timings = append([]Timing{}, good.Timings...)
		c.change(&r)
		missed := ""
		for _, y := range Measure(name, &r, bounds) {
			if !y.Met {
				missed += y.Name
			}
		}

		if (missed == "") != (c.missed == "") || !strings.HasPrefix(missed, c.missed) {
			t.Errorf("%s: missed %q, want %q", name, missed, c.missed)
		}
	}

	var b bytes.Buffer
	if err := WriteBenchmarks(&b, Measure("x", good, bounds)); err != nil || !strings.Contains(b.String(), "the stretch target of 4") || strings.Contains(b.String(), "MISSED") {
		t.Errorf("WriteBenchmarks = %v, %s; want the ambitious bound met and none missed", err, b.String())
	}

	for power, met := range map[float64]bool{0.5: true, 1: true, 2: false} {
		var runs []*Report
		for _, n := range []int{100, 1000, 3000, 10_000} {
			r := fullReport()
			r.Nodes, r.Traffic.CopiesPerNodeCertificate = n, math.Pow(math.Log(float64(n)), power)
			runs = append(runs, r)
		}
		if y := MeasureGrowth(runs); y.Met != met {
			t.Errorf("copies as the logarithm to the power of %v: %+v", power, y)
		}
	}
}
