// Package work bounds the time and memory the guard spends on a call.
//
// A short call can require quadratic work, for example by substituting a long string for many placeholders. Each step
// therefore charges a [Meter], at roughly one unit per byte, before reading or building a string. Charges depend only
// on the call, so every machine stops at the same step.
package work

import "strings"

// ItemCost is the least cost of a step, and the cost of an element of a list beside its text.
const ItemCost = 16

// Meter counts the work for one call. It must not be used concurrently. A nil Meter has no limit.
type Meter struct {
	left    int64
	yield   func()
	running bool
}

// NewMeter returns a meter that calls yield, which may be nil, at every charge.
func NewMeter(limit int, yield func()) *Meter { return &Meter{left: int64(limit), yield: yield} }

// IsSpent reports whether the work has exceeded the limit.
func (m *Meter) IsSpent() bool { return m != nil && m.left < 0 }

// Limit calls follow, and ends it by a panic at the charge that exceeds the limit. Code in follow must not recover
// while the meter [Meter.IsSpent]. Outside Limit, charges only count.
func (m *Meter) Limit(follow func()) {
	m.running = true
	defer func() {
		m.running = false
		if m.IsSpent() {
			_ = recover()
		}
	}()

	follow()
}

// Spend charges for a step that is about to read or build so many bytes.
func (m *Meter) Spend(bytes int) { m.SpendEach(1, bytes) }

// SpendEach charges for a product. It does not overflow where int has 32 bits.
func (m *Meter) SpendEach(count, bytes int) { m.charge(ItemCost + int64(count)*int64(bytes)) }

func (m *Meter) charge(cost int64) {
	if m == nil || cost == 0 {
		return
	}
	if m.yield != nil {
		m.yield()
	}

	m.left -= cost
	if m.left < 0 && m.running {
		panic("the call needs too much work")
	}
}

// SpendOn charges for a list of texts.
func (m *Meter) SpendOn(texts ...string) {
	var cost int64
	for _, text := range texts {
		cost += ItemCost + int64(len(text))
	}
	m.charge(cost)
}

// ReplaceAll charges for the result of [strings.ReplaceAll], and then builds it.
func (m *Meter) ReplaceAll(text, old, with string) string {
	m.Spend(len(text))
	m.SpendEach(strings.Count(text, old), len(with))
	return strings.ReplaceAll(text, old, with)
}

// Join charges for the result of [strings.Join], and then builds it.
func (m *Meter) Join(texts []string, separator string) string {
	m.SpendOn(texts...)
	m.charge(int64(len(texts)) * int64(len(separator)))
	return strings.Join(texts, separator)
}
