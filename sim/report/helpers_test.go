package report

import (
	"fmt"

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
		Epochs:         []Epoch{{Region: "r001", Number: 1, Holders: 9, Licensed: 1, Gini: 0.312, LargestShare: 0.25}},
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
			{"epochs record the Gini coefficient", 4, 0},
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

// reportWithLie returns a report with a convicted region and with stragglers.
func reportWithLie() *Report {
	r := fullReport()
	r.Lies = []Lie{{
		Regions: []string{"r007"}, Behavior: "signed two checkpoints", At: 1,
		Found: &Event{2, "a fork"}, FoundBy: "r001",
		Convicted: []string{"r007"}, ConvictedBy: 99, ConvictedAt: 3,
	}}
	r.ByzantineProofs = Proofs{Submitted: 17}
	r.Stragglers = []Straggler{{Count: 9, Nodes: []string{"r002-7"}, To: "catch up", AfterSeconds: 4}}
	return r
}
