package fate

const (
	// SNRDefault is the ethics score without an SNR score.
	SNRDefault = 0.95

	// TypeUnknown means the same as an empty type. (In the reference, an empty type counts as one.)
	TypeUnknown = "unknown"

	transparencyFloor = 0.7
)

// Operation describes an operation for the scores.
type Operation struct {
	Name string // for example "file_read"
	Type string // kind of operation; empty or "unknown" for none

	Undeclared []string // effects that Type does not cover, for example "delete"

	// SNR is the sender's signal-to-noise score in [0, 1], if HasSNR is set. Any other value, including NaN, counts as
	// 0.
	SNR    float64
	HasSNR bool

	HasExecutionID bool // every signed envelope has these three
	HasTimestamp   bool
	HasTrace       bool

	HasInput       bool
	HasDescription bool // metadata has a description
	HasRationale   bool // metadata has a rationale
	HasMetadata    bool // metadata is not empty; the two fields above and the three below imply it

	PIIDetected      bool // personal data was found
	ToxicityDetected bool
	EthicsViolation  bool
}

// Scores are the four scores of an operation, each in [0, 1].
type Scores struct {
	Fidelity       float64 `json:"fidelity"`
	Accountability float64 `json:"accountability"`
	Transparency   float64 `json:"transparency"`
	Ethics         float64 `json:"ethics"`
}

// Scores computes the four scores. It allocates nothing.
func (o *Operation) Scores() Scores {
	return Scores{
		Fidelity:       o.fidelity(),
		Accountability: o.accountability(),
		Transparency:   o.transparency(),
		Ethics:         o.ethics(),
	}
}

func (o *Operation) fidelity() float64 {
	if len(o.Undeclared) > 0 {
		return 0
	}
	return 1
}

// accountability adds in the order of the reference. Another order could change the last bit of the sum, and with it
// the weakest dimension.
func (o *Operation) accountability() float64 {
	score := 0.0
	if o.HasExecutionID {
		score += 0.3
	}
	if o.HasTimestamp {
		score += 0.3
	}
	if o.HasTrace {
		score += 0.2
	}
	if o.hasMetadata() {
		score += 0.1
	}
	if o.Name != "" {
		score += 0.1
	}
	return score
}

func (o *Operation) hasMetadata() bool {
	hasFinding := o.PIIDetected || o.ToxicityDetected || o.EthicsViolation
	return o.HasMetadata || o.HasDescription || o.HasRationale || hasFinding
}

func (o *Operation) transparency() float64 {
	score := transparencyFloor
	if o.hasType() {
		score += 0.1
	}
	if o.HasInput {
		score += 0.1
	}
	if o.HasDescription || o.HasRationale {
		score += 0.1
	}
	return score
}

func (o *Operation) hasType() bool { return o.Type != "" && o.Type != TypeUnknown }

func (o *Operation) ethicsOfSNR() float64 {
	switch {
	case !o.HasSNR:
		return SNRDefault
	case o.SNR > 0 && o.SNR <= 1:
		return o.SNR
	default:
		return 0
	}
}

func (o *Operation) ethics() float64 {
	score := o.ethicsOfSNR()
	if o.PIIDetected {
		score = float64(score * 0.5)
	}
	if o.ToxicityDetected {
		score = float64(score * 0.3)
	}
	if o.EthicsViolation {
		score = float64(score * 0.1)
	}
	return score
}
