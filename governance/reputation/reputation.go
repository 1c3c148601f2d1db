// Package reputation computes an agent's reputation and the state of its circuit breaker.
//
// Start with a [Clean] history, call [History.Penalize] for each violation, and read the [Status] with [History.At]. A
// history changes only when a violation occurs. Everything else is derived from the time, measured in minutes of log
// time.
//
// A neural-tensor unit ([ntu.Unit]) observes 0 for each violation and 1 for each full minute without a violation. The
// reputation is an exponential moving average of the unit's belief: r ← 0.95·r + 0.05·belief. Accepted calls are not
// observed, so an agent cannot build reputation by making harmless calls.
package reputation

import (
	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/internal/exact"
)

const (
	// RestoreMinutes is the number of minutes without a violation after which a history is clean again.
	RestoreMinutes = 120

	// BurstMax is the number of consecutive violations after which further violations have a negligible effect on
	// reputation.
	BurstMax = 60

	window     = 12 // observations in the NTU
	pastWeight = 0.95
)

// Breaker holds the thresholds of a circuit breaker. The zero value never opens.
type Breaker struct {
	OpenBelow float64
	CloseAt   float64 // must be greater than OpenBelow
}

// History is the state accumulated from an agent's violations. Start with [Clean]. A History can be copied by
// assignment.
type History struct {
	_          struct{} `cbor:",toarray"`
	Unit       ntu.Unit
	Reputation float64 // from 0 to 1
	Open       bool    // the breaker is open
	QuietFrom  int64   // the minute after the latest violation; 0 if there was none
	InMinute   int64   // number of violations in the same minute as the latest one
}

//nolint:gochecknoglobals // constant
var cleanHistory = steadyState()

// Clean returns the history of an agent without violations. Its reputation is 0.83.
func Clean() History { return cleanHistory }

// steadyState returns the history of a new agent, which starts as if after [RestoreMinutes] minutes without a
// violation. Each is an observation of 1 for the NTU, the sliding-window filter whose output (belief) drives the
// reputation.
func steadyState() History {
	unit, _ := ntu.New(ntu.Config{Window: window}) // the configuration is valid
	for range RestoreMinutes {
		_, _ = unit.Observe(1) // the value is finite
	}
	return History{Unit: unit, Reputation: unit.State().Belief}
}

// Restored reports whether the agent's violations no longer count at the given minute: there were none, or
// [RestoreMinutes] have passed since the latest.
func (h *History) Restored(minute int64) bool {
	return h.QuietFrom == 0 || minute-h.QuietFrom >= RestoreMinutes
}

// Penalize records an agent's violation at the given minute, which lowers its reputation and may open its circuit
// breaker. The minute must not decrease between calls.
func (h *History) Penalize(minute int64, breaker Breaker) {
	// First credit the minutes without a violation since the last one. A violation is an observation of 0.
	*h = h.advancedTo(minute, breaker)
	h.observe(0, breaker)

	// QuietFrom is the minute after the latest violation, and InMinute counts the violations in that one's minute.
	if minute >= h.QuietFrom {
		h.InMinute = 0
	}
	h.InMinute++
	h.QuietFrom = minute + 1
}

// Status is an agent's reputation and circuit breaker state at a point in time.
type Status struct {
	Reputation float64
	Open       bool
	Closes     int64 // minute at which an open breaker closes, assuming no further violations
}

// At returns an agent's reputation and the state of its circuit breaker at the given minute. If the breaker is open,
// the status also says when it will close. It computes at most [RestoreMinutes] observations.
func (h *History) At(minute int64, breaker Breaker) Status {
	if h.Restored(minute) {
		return Status{Reputation: cleanHistory.Reputation}
	}

	future := h.advancedTo(minute, breaker)
	status := Status{Reputation: future.Reputation, Open: future.Open}
	if !status.Open {
		return status
	}

	// Simulate minutes without a violation, each an observation of 1, until the breaker closes.
	status.Closes = max(minute, h.QuietFrom)
	for future.Open && !h.Restored(status.Closes) {
		future.observe(1, breaker)
		status.Closes++
	}
	return status
}

// advancedTo returns a copy of h whose reputation has recovered for every full minute between the latest violation and
// minute. Each is an observation of 1. After [RestoreMinutes] of them, the history is clean again.
func (h *History) advancedTo(minute int64, breaker Breaker) History {
	if h.Restored(minute) {
		return cleanHistory
	}

	next := *h
	next.applyThresholds(breaker) // the constitution may have changed them
	for range minute - h.QuietFrom {
		next.observe(1, breaker)
	}
	return next
}

// observe records a violation (value 0) or a minute without one (value 1). A sliding-window filter, the NTU, smooths
// these values into a belief, and the reputation is a moving average of that. observe then updates the circuit breaker.
func (h *History) observe(value float64, breaker Breaker) {
	state, _ := h.Unit.Observe(value) // the value is finite, and the unit comes from Clean
	h.Reputation = exact.Mul(pastWeight, h.Reputation) + exact.Mul(1-pastWeight, state.Belief)
	h.applyThresholds(breaker)
}

// applyThresholds opens or closes an agent's circuit breaker according to its reputation. Between the two thresholds,
// it keeps its state. An OpenBelow of 0 disables the breaker, which closes it at once.
func (h *History) applyThresholds(breaker Breaker) {
	switch {
	case h.Reputation < breaker.OpenBelow:
		h.Open = true
	case h.Reputation >= breaker.CloseAt || breaker.OpenBelow == 0:
		h.Open = false
	}
}
