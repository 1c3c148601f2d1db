// Package scale estimates the federation tree for any number of devices, and the cost per voter at each level.
//
// The model is fitted to real runs of a single federation at partial load, then validated against held-out runs of each
// level at full load and of complete trees. The runs are stored in runs.json, and [Runs.Measure] regenerates them. The
// model does not account for faults or memory usage.
package scale

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim"
	"github.com/bizra/bizra/sim/report"
)

// DevicesMax limits the devices of a tree.
const DevicesMax = 1e12

const (
	leafRegions, parentRegions = 7, 13
	regionVoters               = 3
	anchorSeconds              = 10
	daySeconds                 = 86_400
	ledgerSeconds              = 365 * daySeconds // age of the ledgers, which determines the paths in a bundle

	// Sizes in the JSON of a bundle.
	pathHashBytes, proofHashBytes = 67, 47 // in hexadecimal and in base64
	levelBytes                    = 60     // JSON field names
)

// Default returns the assumptions that the runs were made for.
func Default() report.Assumptions {
	return report.Assumptions{Devices: 8e9, ProofsPerDay: 1000, LeafDevices: 100_000, Children: 283, KeepDays: 30}
}

// model has the fitted formulas.
type model struct {
	// voter has cores, network and disk over entries a second. Its key is the regions of a child, or 0 for a leaf.
	voter map[int][3]report.Fit

	certificate report.Fit // bytes over the quorum
	step        float64    // bytes of an agent's entry
	anchor      float64    // bytes of an anchor's entry, without its certificate and proof
	attested    float64    // median seconds from a proof to its certificate
}

func rateOf(r sim.LoadRun) float64 { return float64(r.Accepted) / float64(r.Seconds) }

func voterCosts(r sim.LoadRun) report.Costs {
	s := float64(r.Seconds)
	return report.Costs{
		Cores:  r.CPUSeconds / s,
		Mbits:  r.NetworkBytes * 8 / s / 1e6,
		DiskGB: float64(r.DiskBytes) / s * daySeconds / 1e9,
	}
}

func column(runs []sim.LoadRun, of func(sim.LoadRun) float64) (values []float64) {
	for _, r := range runs {
		values = append(values, of(r))
	}
	return values
}

func mean(runs []sim.LoadRun, of func(sim.LoadRun) float64) (sum float64) {
	for _, r := range runs {
		sum += of(r) / float64(len(runs))
	}
	return sum
}

// fitModel derives the formulas from runs. It needs at least two runs of each level.
func fitModel(runs []sim.LoadRun) (*model, error) {
	fitted := &model{
		voter:    map[int][3]report.Fit{},
		attested: mean(runs, func(r sim.LoadRun) float64 { return r.AttestedMS.P50 / 1000 }),
	}
	quorums := column(runs, func(r sim.LoadRun) float64 { return float64(federation.Quorum(r.Regions)) })
	sizes := column(runs, func(r sim.LoadRun) float64 { return float64(r.CertificateBytes) })
	fitted.certificate = report.FitLine(quorums, sizes)

	kinds := map[int][]sim.LoadRun{}
	for _, r := range runs {
		kinds[r.ChildRegions] = append(kinds[r.ChildRegions], r)
	}

	for _, kind := range childRegions() {
		if len(kinds[kind]) < 2 {
			return nil, fmt.Errorf("no recorded runs for level %s; create them with --measure all", levelName(kind))
		}
		var lines [3]report.Fit
		for i := range lines {
			lines[i] = report.FitLine(column(kinds[kind], rateOf), column(kinds[kind], func(r sim.LoadRun) float64 {
				return voterCosts(r).List()[i]
			}))
		}
		fitted.voter[kind] = lines
	}

	fitted.step = mean(kinds[0], func(r sim.LoadRun) float64 { return float64(r.EntryBytes) })
	fitted.anchor = mean(slices.Concat(kinds[leafRegions], kinds[parentRegions]), func(r sim.LoadRun) float64 {
		return float64(r.EntryBytes-proofHashBytes*r.ProofHashes) - fitted.certificateBytes(r.ChildRegions)
	})
	return fitted, nil
}

func (m *model) certificateBytes(regions int) float64 {
	return m.certificate.Intercept + m.certificate.Slope*float64(federation.Quorum(regions))
}

// voterLoad returns the costs of a voter. Noise can make an intercept negative, but a cost is never less than that of
// its entries.
func (m *model) voterLoad(childRegions int, rate float64) report.Costs {
	at := func(i int) float64 { f := m.voter[childRegions][i]; return max(0, f.Intercept) + f.Slope*rate }
	return report.Costs{Cores: at(0), Mbits: at(1), DiskGB: at(2)}
}

// Ledger is one ledger on the path from a proof up to the root.
type Ledger struct {
	Regions int     `json:"regions"` // of its federation
	Entries float64 `json:"entries"`
}

// proofCosts returns the costs of a proof in the first ledger. Each further level waits half an interval for the next
// anchor.
func (m *model) proofCosts(up []Ledger) (bundleKB, seconds float64) {
	bytes := m.step
	for i, l := range up {
		hashes := math.Log2(max(1, l.Entries))
		bytes += levelBytes + m.certificateBytes(l.Regions) + pathHashBytes*hashes
		seconds += m.attested
		if i < len(up)-1 {
			bytes += m.anchor + proofHashBytes*hashes
			seconds += anchorSeconds / 2
		}
	}

	return bytes / 1000, seconds
}

// buildLevels returns the tree. Federations are filled one after the other.
func (m *model) buildLevels(a report.Assumptions) (levels []report.ScaleLevel) {
	var up []Ledger
	senders := a.Devices
	sendersMax := a.LeafDevices
	regions := leafRegions
	childRegions := 0
	senderRate := float64(a.ProofsPerDay) / daySeconds

	for len(levels) == 0 || senders > 1 {
		l := report.ScaleLevel{
			Name:        "middle",
			Federations: (senders + sendersMax - 1) / sendersMax,
			Rate:        float64(min(senders, sendersMax)) * senderRate,
			Devices:     a.Devices,
		}
		l.Voters = l.Federations * int64(regions*regionVoters)
		l.Costs = m.voterLoad(childRegions, l.Rate)
		l.StoreGB, l.ArchiveGB = estimateStorage(&l, childRegions == 0, a.KeepDays)
		levels = append(levels, l)
		up = append(up, Ledger{regions, l.Rate / float64(regions) * ledgerSeconds})

		// The next level serves the federations of this one. Each of their regions sends anchors.
		senders = l.Federations
		sendersMax = a.Children
		childRegions = regions
		regions = parentRegions
		senderRate = float64(childRegions) / anchorSeconds
	}

	levels[len(levels)-1].Name = "root"
	levels[0].Name = "leaf"
	for i := range levels {
		levels[i].BundleKB, levels[i].RootSeconds = m.proofCosts(up[i:])
	}
	return levels
}

// Tree fits the formulas, and computes the tree and the errors.
func (r *Runs) Tree(assumed report.Assumptions) (*report.Scale, error) {
	fitted, err := fitModel(r.Fitted)
	if err != nil {
		return nil, err
	}

	tree := &report.Scale{Schema: report.Schema, Assumptions: assumed, Levels: fitted.buildLevels(assumed)}
	if len(tree.Levels) > certificate.LevelsMax {
		return nil, fmt.Errorf("this tree requires %d levels, but a bundle supports at most %d; "+
			"increase --children or --leaf", len(tree.Levels), certificate.LevelsMax)
	}

	tree.Note = fmt.Sprintf("Cores (%s) and disk cover verifying, executing and storing all ledgers, but not Raft, "+
		"encryption or HTTP. GB/day is data written before packing and pruning. "+
		"Network is inbound traffic from other voters. "+
		"Bundle and median time are for a proof at that level, in ledgers that are a year old.",
		cmp.Or(r.Fitted[0].CPU, "an unknown CPU"))
	tree.DiskNote = diskNote(tree.Levels)

	tested := Default()
	leafLoad := assumed.ProofsPerDay * assumed.LeafDevices
	if leafLoad > tested.ProofsPerDay*tested.LeafDevices || assumed.Children > tested.Children {
		tree.Note += " These assumptions exceed the load of any measured run."
	}

	// The curve has 20 points for each power of ten.
	for step := 0.0; step <= 20*math.Log10(DevicesMax); step++ {
		at := assumed
		at.Devices = int64(math.Round(math.Pow(10, step/20)))
		tree.Curve = append(tree.Curve, fitted.buildLevels(at))
	}

	tree.Runs = r.compare(fitted, assumed)
	return tree, nil
}

// compare returns every run, with what the formulas compute for it.
func (r *Runs) compare(fitted *model, a report.Assumptions) (list []report.Compared) {
	leaf := float64(a.LeafDevices)
	fan := float64(a.Children)
	for i, x := range slices.Concat(r.Fitted, r.Full) {
		devices := map[int]float64{
			0:             rateOf(x) * daySeconds / float64(a.ProofsPerDay),
			leafRegions:   float64(x.Children) * leaf,
			parentRegions: float64(x.Children) * fan * leaf,
		}

		c := report.Compared{
			Name:     fmt.Sprintf("%s, %d/s", levelName(x.ChildRegions), x.Rate),
			Unseen:   i >= len(r.Fitted),
			Devices:  devices[x.ChildRegions],
			Measured: voterCosts(x),
			Computed: fitted.voterLoad(x.ChildRegions, rateOf(x)),
		}
		if x.Children == 0 { // a leaf without a parent is a root
			c.Measured.RootSeconds = x.AttestedMS.P50 / 1000
			c.Computed.RootSeconds = fitted.attested
		}
		list = append(list, c)
	}

	for _, x := range r.Trees {
		c := report.Compared{
			Name:     fmt.Sprintf("%d nodes, depth %d", x.Nodes, len(x.Path)),
			Unseen:   true,
			Devices:  leaf * math.Pow(fan, float64(len(x.Path))-1.5),
			Measured: report.Costs{BundleKB: x.BundleBytes / 1000, RootSeconds: x.RootSeconds},
		}
		c.Computed.BundleKB, c.Computed.RootSeconds = fitted.proofCosts(x.Path)
		list = append(list, c)
	}

	return list
}
