package lint

import (
	"cmp"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/pci"
)

// window is one counter of a rule's limit in one period.
type window struct {
	owner, agent, rule string // without those that the agents of the counter do not have in common
	value              string // see [condition.Identity]
	period             int64
}

// anyValue is the value of the window for calls whose value is not recorded. They may have counted in any other.
const anyValue = "?"

// windowOf returns the counter of a call with some arguments. isAdded is [wire.Agent.Added].
func windowOf(who *effect.Who, isAdded bool, rule *effect.Rule, at time.Time, args pci.Value) window {
	start, _ := rule.Above.Per.Bounds(at.UnixMilli())
	value := condition.Identity(args, rule.Above.EachNames(), guard.Decompose)
	counter := window{rule: rule.Name, value: value, period: start}

	isSelfRegistered := !who.Unattended && who.Owner == ""

	switch rule.SharedAcross(isSelfRegistered, isAdded || !who.Unattended) {
	case effect.AcrossAll:
	case effect.AcrossOwner:
		counter.owner = ":" + who.Owner
	default:
		counter.owner, counter.agent = who.Owner, cmp.Or(who.Name, who.Agent)
	}
	return counter
}

// windowOfCase is [windowOf] for a case, whose agent an operator has named.
func windowOfCase(who effect.Who, rule *effect.Rule, at time.Time, args pci.Value) window {
	who.Unattended = true
	return windowOf(&who, false, rule, at, args)
}
