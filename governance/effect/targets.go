package effect

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
)

// TargetOrigin indicates where an effect's target came from. It is either empty or [Outside].
type TargetOrigin string

// Outside marks an effect whose target came from untrusted input or from a source that the agent's machine has not
// seen.
const Outside TargetOrigin = "outside"

// OutsideRule is the name of the default rule that requires approval for [Outside] effects.
const OutsideRule = "outside-target"

func (o TargetOrigin) validate() error {
	if o != "" && o != Outside {
		return fmt.Errorf("origin is %.40q, but must be %s or omitted", o, Outside)
	}
	return nil
}

const (
	// TargetsMax is the maximum value of each count in [Targets].
	TargetsMax = 1_000_000

	// signalMax caps the signal count in the SNR, so that many harmless targets cannot mask one that is noise.
	signalMax = 5
)

// Targets counts the addresses and names that a call acts on, grouped by origin. The agent's machine computes and signs
// the counts; a region cannot verify them.
type Targets struct {
	Noise  int64 `json:"noise"`  // targets from untrusted input
	Signal int64 `json:"signal"` // all other targets
}

// Rated reports whether there are targets.
func (t Targets) Rated() bool { return t != Targets{} }

// SNR returns a call's measured signal-to-noise ratio, in the range [0, 1]: the share of its targets, the addresses and
// names that it acts on, that did not come from untrusted input. It is 1 if none did, and at most 5/6 otherwise.
func (t Targets) SNR() float64 {
	if t.Noise == 0 {
		return 1
	}

	// Cap the signal, so that many harmless targets cannot mask one from untrusted input.
	signal := min(t.Signal, signalMax)
	return float64(signal) / float64(signal+t.Noise)
}

// String returns the signal-to-noise ratio with the counts that explain it, as in "0.50: 1 of 2 targets comes from
// untrusted input".
func (t Targets) String() string {
	all := t.Signal + t.Noise
	counted := fmt.Sprintf("%d of %d targets come", t.Noise, all)
	switch {
	case t.Noise == 0:
		counted = "no target comes"
	case all == 1:
		counted = "its only target comes"
	case t.Noise == 1:
		counted += "s"
	}
	return fmt.Sprintf("%.2f: %s from untrusted input", t.SNR(), counted)
}

// Fields returns the counts as a JSON object for [pci.FromGo].
func (t Targets) Fields() map[string]any { return map[string]any{"noise": t.Noise, "signal": t.Signal} }

// ReadTargets reads the optional "targets" field of a tool call with the given effects. It counts the addresses and
// names that the call acts on: those from untrusted input (noise), and the others (signal). Errors are recorded in o.
func ReadTargets(o *pci.Object, effects []Effect) Targets {
	if !o.Has("targets") {
		return Targets{}
	}

	counts := o.Object("targets")
	targets := Targets{Noise: counts.Int("noise"), Signal: counts.Int("signal")}
	_ = counts.Done() // any error is also recorded in o

	if min(targets.Noise, targets.Signal) < 0 || max(targets.Noise, targets.Signal) > TargetsMax {
		o.Failf("field targets: signal and noise must be from 0 to %d", TargetsMax)
		return Targets{}
	}

	// Rules see only effects, so noise must also mark an effect as Outside. Otherwise, the ledger could show a noisy
	// call for which no rule could have required approval.
	isOutside := func(e Effect) bool { return e.TargetOrigin == Outside }
	if targets.Noise > 0 && !slices.ContainsFunc(effects, isOutside) {
		o.Failf("field targets has noise, so one of the effects must have the origin %s", Outside)
	}
	return targets
}
