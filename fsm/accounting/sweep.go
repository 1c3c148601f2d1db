package accounting

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/outcome"
)

// numberingKeptMillis is how long the region remembers a silent machine. If one returns later, its earlier records are
// reported as missing, so this is longer than any holiday.
const numberingKeptMillis = 366 * module.DayMillis

// Sweepers returns the sweepers of the counts that no longer matter. Call [Accounts.Flush] before they run.
func (a *Accounts) Sweepers() []module.Sweeper {
	return []module.Sweeper{
		{Prefix: stateConduct, Sweep: a.sweepConduct},
		{Prefix: stateCounted, Sweep: sweepTally},
		{Prefix: stateLimit, Sweep: sweepDenials},
		{Prefix: stateNumbering, Sweep: sweepNumbering},
		{Prefix: stateReputation, Sweep: a.sweepReputation},
		{Prefix: stateRuleDenials, Sweep: sweepRuleDenials},
	}
}

func sweepTally(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.Outer, stateCounted.Key(id), func(counted *tally) bool {
		_, end := counted.Per.Bounds(counted.StartMillis)
		return end <= ex.Now.HorizonMillis
	})
}

func sweepDenials(ex *module.Exec, key string) error {
	return kv.DeleteIf(ex.Outer, stateLimit.Key(key), func(counts *denials) bool {
		return counts.Minute < ex.Now.HorizonMillis/module.MinuteMillis
	})
}

func (a *Accounts) sweepReputation(ex *module.Exec, account string) error {
	delete(a.reputations, account)
	return kv.DeleteIf(ex.Outer, stateReputation.Key(account), func(violations *reputation.History) bool {
		return violations.Restored(ex.Now.Minute())
	})
}

func sweepRuleDenials(ex *module.Exec, account string) error {
	return kv.DeleteIf(ex.Outer, stateRuleDenials.Key(account), func(denied *reputation.History) bool {
		return denied.Restored(ex.Now.Minute())
	})
}

// sweepConduct deletes the conduct and the sums of an instance that ended before the horizon. Its agent stays in the
// registry, because memories and old calls name it.
func (a *Accounts) sweepConduct(ex *module.Exec, id string) error {
	ended, err := isEndedInstance(ex, id)
	if err != nil || !ended {
		return err
	}

	var stored conduct
	if err := loadConduct(ex.Outer, id, &stored); err != nil {
		return err
	}
	if stored.Used.Minute >= ex.Now.HorizonMillis/module.MinuteMillis {
		return nil
	}

	delete(a.conducts, id)
	ex.Outer.Delete(stateConduct.Key(id))
	ex.Outer.Delete(stateAgentSpending.Key(id))
	return nil
}

func sweepNumbering(ex *module.Exec, id string) error {
	key := stateNumbering.Key(id)
	numbering, err := kv.Get[outcome.Numbering](ex.Outer, key, "numbering")
	if err != nil {
		return err
	}
	ended, err := isEndedInstance(ex, numbering.AgentID)
	if err != nil {
		return err
	}

	// HeardAt is by the leader's clock, and log time may be far ahead of that.
	silentSince := ex.Now.HorizonMillis - (ex.Now.Log - ex.Now.Clock)
	if !ended {
		silentSince -= numberingKeptMillis
	}
	if int64(numbering.HeardAt) < silentSince {
		ex.Outer.Delete(key)
		ex.Outer.Delete(gapKey(newestGap(numbering), id))
	}
	return nil
}

func isEndedInstance(ex *module.Exec, id string) (bool, error) {
	agent, _, err := registry.LoadAgent(ex.Outer, id)
	return agent.IsInstance() && !agent.ActiveAt(ex.Now.Clock), err
}
