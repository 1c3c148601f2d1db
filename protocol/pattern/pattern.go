package pattern

import (
	"math"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/internal/exact"
	"github.com/bizra/bizra/pci"
)

// Pattern limits.
const (
	NameBytesMax      = 128
	StatementBytesMax = 2048
	ObservationsMax   = 1_000_000_000
	RegionBytesMax    = 63

	// potentialTolerance is the allowed difference between the potential and belief·(1 − entropy).
	potentialTolerance = 1e-9
)

// Pattern is a pattern that an agent shares. Belief, Entropy and Potential are in [0, 1].
type Pattern struct {
	Region       string
	Name         string
	Statement    string
	Session      string // "" for none
	Belief       float64
	Entropy      float64
	Potential    float64
	Observations int64 // 1 or more
}

// Read reads the payload.data of a pattern, a named statement that an agent shares, excluding the region. The agent
// rates it with a belief, its uncertainty (entropy), and a potential that must follow from the two. Errors are recorded
// in o and returned by o.Done.
func Read(o *pci.Object) Pattern {
	p := Pattern{
		Name:         o.Text("name", NameBytesMax),
		Statement:    o.Text("statement", StatementBytesMax),
		Session:      o.OptionalText("session", session.IDBytesMax),
		Belief:       o.Float("belief"),
		Entropy:      o.Float("entropy"),
		Potential:    o.Float("potential"),
		Observations: o.Int("observations"),
	}
	if p.Name == "" || p.Statement == "" {
		o.Failf("data.name and data.statement of a pattern must not be empty")
	}
	if !isInUnitInterval(p.Belief) || !isInUnitInterval(p.Entropy) || !isInUnitInterval(p.Potential) {
		o.Failf("data.belief, data.entropy and data.potential must be from 0 to 1")
	}
	if deviation := p.Potential - Potential(p.Belief, p.Entropy); !(math.Abs(deviation) <= potentialTolerance) {
		o.Failf("data.potential must be belief·(1 − entropy)")
	}
	if p.Observations < 1 || p.Observations > ObservationsMax {
		o.Failf("data.observations must be from 1 to %d", ObservationsMax)
	}
	return p
}

// ReadData reads the payload.data of a pattern, a named statement that an agent shares, including the region. Any error
// is a [*pci.Reject] with code [pci.RejectSchema].
func ReadData(v pci.Value) (Pattern, error) {
	o := pci.ReadObject(v)
	p := Read(o)
	p.Region = o.Text("region", RegionBytesMax)
	if p.Region == "" {
		o.Failf("data.region must not be empty")
	}
	return p, o.Done()
}

// Data returns the payload.data of the pattern, a named statement that an agent shares, for signing.
func (p *Pattern) Data() map[string]any {
	data := map[string]any{
		"region": p.Region, "name": p.Name, "statement": p.Statement, "belief": p.Belief, "entropy": p.Entropy,
		"potential": p.Potential, "observations": p.Observations,
	}
	if p.Session != "" {
		data["session"] = p.Session
	}
	return data
}

// Impact returns the score by which nodes rank patterns: potential·ln(1 + observations) in nats, in the range [0, 21).
// See the package documentation.
func (p *Pattern) Impact() float64 {
	return exact.Mul(p.Potential, exact.Log(float64(1+p.Observations)))
}

// Potential returns belief·(1 − entropy), as package ntu computes it.
func Potential(belief, entropy float64) float64 { return exact.Mul(belief, 1-entropy) }

func isInUnitInterval(x float64) bool { return x >= 0 && x <= 1 }
