// Package reputation computes an agent's reputation and the state of its circuit breaker.
//
// Start with a [Clean] history, call [History.Penalize] for each violation, and read the [Status] with [History.At]. A
// history changes only at a violation. Everything else follows from the time, which is in minutes of log time.
//
// A neural-tensor unit ([ntu.Unit]) observes 0 for each violation, and 1 for each whole minute without one. The
// reputation is the moving average of its belief: r ← 0.95·r + 0.05·belief. Accepted calls are not observed, so an
// agent cannot earn reputation with harmless calls.
package reputation

import (
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/internal/exact"
)

const (
	// RestoreMinutes is the number of quiet minutes after which a history is clean again.
	RestoreMinutes = 120

	// BurstMax is the number of violations in a row after which another one hardly lowers the reputation.
	BurstMax = 60

	window     = 12 // observations in the NTU
	pastWeight = 0.95
)

// Breaker has the thresholds of a circuit breaker. With the zero value, it never opens.
type Breaker struct {
	OpenBelow float64
	CloseAt   float64 // above OpenBelow
}

// History is what an agent's violations have left. Start with [Clean]. Assignment copies it.
type History struct {
	_          struct{} `cbor:",toarray"`
	Unit       ntu.Unit
	Reputation float64 // from 0 to 1
	Open       bool    // the breaker is open
	QuietFrom  int64   // the minute after the latest violation; 0 if there was none
	InMinute   int64   // violations in the minute of the latest one
}

//nolint:gochecknoglobals // constant
var clean = steadyState()

// Clean returns the history of an agent without violations. Its reputation is 0.83.
func Clean() History { return clean }

func steadyState() History {
	unit, _ := ntu.New(ntu.Config{Window: window}) // the configuration is valid
	for range RestoreMinutes {
		_, _ = unit.Observe(1) // the value is finite
	}
	return History{Unit: unit, Reputation: unit.State().Belief}
}

// Restored reports whether the history no longer matters at a minute.
func (h *History) Restored(minute int64) bool {
	return h.QuietFrom == 0 || minute-h.QuietFrom >= RestoreMinutes
}

// Penalize records a violation. Minutes must not go back.
func (h *History) Penalize(minute int64, breaker Breaker) {
	*h = h.advanced(minute, breaker)
	h.observe(0, breaker)

	if minute >= h.QuietFrom {
		h.InMinute = 0
	}
	h.InMinute++
	h.QuietFrom = minute + 1
}

// Status is an agent's standing at one time.
type Status struct {
	Reputation float64
	Open       bool
	Closes     int64 // the minute at which an open breaker closes, if no violation follows
}

// At returns the status at a minute. It costs at most [RestoreMinutes] observations.
func (h *History) At(minute int64, breaker Breaker) Status {
	if h.Restored(minute) {
		return Status{Reputation: clean.Reputation}
	}

	future := h.advanced(minute, breaker)
	status := Status{Reputation: future.Reputation, Open: future.Open}
	if !status.Open {
		return status
	}

	status.Closes = max(minute, h.QuietFrom)
	for future.Open && !h.Restored(status.Closes) {
		future.observe(1, breaker)
		status.Closes++
	}
	return status
}

// advanced returns the history after the quiet minutes before minute.
func (h *History) advanced(minute int64, breaker Breaker) History {
	if h.Restored(minute) {
		return clean
	}

	next := *h
	next.applyThresholds(breaker) // the constitution may have changed them
	for range minute - h.QuietFrom {
		next.observe(1, breaker)
	}
	return next
}

func (h *History) observe(value float64, breaker Breaker) {
	state, _ := h.Unit.Observe(value) // the value is finite, and the unit comes from Clean
	h.Reputation = exact.Mul(pastWeight, h.Reputation) + exact.Mul(1-pastWeight, state.Belief)
	h.applyThresholds(breaker)
}

func (h *History) applyThresholds(breaker Breaker) {
	switch {
	case h.Reputation < breaker.OpenBelow:
		h.Open = true
	case h.Reputation >= breaker.CloseAt || breaker.OpenBelow == 0:
		h.Open = false
	}
}
