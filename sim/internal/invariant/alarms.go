package invariant

import (
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/sim/internal/world"
)

// Alarm is the first alarm of a kind that one region has raised about another.
type Alarm struct {
	Kind      attest.AlarmKind
	By, About string
	At        time.Time
	Detail    string
}

// accusation identifies an [Alarm].
type accusation struct {
	kind      attest.AlarmKind
	by, about string
}

// recordAlarm records an alarm of a node.
func (a *Auditor) recordAlarm(by *world.Node, alarm attest.Alarm) {
	a.mu.Lock()
	if a.alarms[alarm.Kind] == nil {
		a.alarms[alarm.Kind] = map[string]int{}
	}
	a.alarms[alarm.Kind][alarm.Region]++
	first := a.alarms[alarm.Kind][alarm.Region] == 1

	key := accusation{alarm.Kind, by.Region, alarm.Region}
	if _, known := a.raised[key]; !known {
		a.raised[key] = Alarm{Kind: key.kind, By: key.by, About: key.about, At: time.Now(), Detail: alarm.Detail}
	}
	a.mu.Unlock()

	if first {
		a.Note("%s raised an alarm about %s: %s", by.Name(), alarm.Region, alarm.Kind)
	}
}

// Raised returns the alarms so far, in no particular order.
func (a *Auditor) Raised() []Alarm {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.raised))
}

// Alarms returns how often nodes raised an alarm about a region.
func (a *Auditor) Alarms(kind attest.AlarmKind, region string) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alarms[kind][region]
}

// Excuse removes an alarm from [Auditor.Raised], so that it violates no invariant.
func (a *Auditor) Excuse(kind attest.AlarmKind, by, about string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.raised, accusation{kind, by, about})
}
