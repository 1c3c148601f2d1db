package accounting

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/protocol/outcome"
)

// numberingRetentionMillis is how long the region remembers a silent machine. If one returns later, its earlier records
// are reported as missing, so this is longer than any holiday.
const numberingRetentionMillis = 366 * module.DayMillis

// Sweepers returns the garbage collectors of this package's records, one for each key prefix. They read the store and
// not the cache, so call [Accounts.Flush] before they run.
func (a *Accounts) Sweepers() []module.Sweeper {
	return []module.Sweeper{
		{Prefix: stateConduct, Sweep: a.sweepConduct},
		{Prefix: stateLimitUsage, Sweep: sweepLimitUsage},
		{Prefix: stateTally, Sweep: sweepTally},
		{Prefix: stateDenialCounts, Sweep: sweepDenialCounts},
		{Prefix: stateNumbering, Sweep: sweepNumbering},
		{Prefix: stateReputation, Sweep: a.sweepReputation},
		{Prefix: stateRuleDenials, Sweep: sweepRuleDenials},
	}
}

// sweepLimitUsage deletes the counter of a rule's limit if its period ended before the horizon. Like all sweepers, it
// writes to [module.Exec.ParentTx], because it is not part of any proof's changes.
func sweepLimitUsage(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.ParentTx, stateLimitUsage.Key(id), func(usage *limitUsage) bool {
		_, end := usage.Per.Bounds(usage.StartMillis)
		return end <= ex.Now.HorizonMillis
	})
}

// sweepDenialCounts deletes a public key's per-minute denial counts if they are from before the horizon. Like all
// sweepers, it writes to [module.Exec.ParentTx], because it is not part of any proof's changes.
func sweepDenialCounts(ex *module.Exec, key string) error {
	return kv.DeleteIf(ex.ParentTx, stateDenialCounts.Key(key), func(counts *denialCounts) bool {
		return counts.Minute < ex.Now.HorizonMillis/module.MinuteMillis
	})
}

// sweepReputation deletes the violation history of an account (an agent and its instances) once its reputation is fully
// restored. Like all sweepers, it writes to [module.Exec.ParentTx], because it is not part of any proof's changes.
func (a *Accounts) sweepReputation(ex *module.Exec, account string) error {
	delete(a.reputationCache, account)
	return kv.DeleteIf(ex.ParentTx, stateReputation.Key(account), func(violations *reputation.History) bool {
		return violations.Restored(ex.Now.Minute())
	})
}

// sweepRuleDenials deletes the history of rule denials of an account (an agent and its instances) once it has fully
// decayed. Like all sweepers, it writes to [module.Exec.ParentTx], because it is not part of any proof's changes.
func sweepRuleDenials(ex *module.Exec, account string) error {
	return kv.DeleteIf(ex.ParentTx, stateRuleDenials.Key(account), func(denied *reputation.History) bool {
		return denied.Restored(ex.Now.Minute())
	})
}

// sweepConduct deletes the proof counts ([conduct]) and spending totals of an instance, such as a pod, that has lost
// its access and has sent nothing since the horizon. The agent stays in the registry, because memories and old calls
// reference it. Like all sweepers, it writes to [module.Exec.ParentTx], because it is not part of any proof's changes.
func (a *Accounts) sweepConduct(ex *module.Exec, id string) error {
	ended, err := isEndedInstance(ex, id)
	if err != nil || !ended {
		return err
	}

	var stored conduct
	if err := loadConduct(ex.ParentTx, id, &stored); err != nil {
		return err
	}
	if stored.Used.Minute >= ex.Now.HorizonMillis/module.MinuteMillis {
		return nil
	}

	delete(a.conductCache, id)
	ex.ParentTx.Delete(stateConduct.Key(id))
	ex.ParentTx.Delete(stateAgentSpending.Key(id))
	return nil
}

// sweepNumbering deletes the sequence numbers seen from an agent's machine if it has been silent since the horizon. A
// machine that may still return gets [numberingRetentionMillis] longer, because its earlier records would then be
// reported as missing. Like all sweepers, it writes to [module.Exec.ParentTx], because it is not part of any proof's
// changes.
func sweepNumbering(ex *module.Exec, id string) error {
	key := stateNumbering.Key(id)
	numbering, err := kv.Get[outcome.Numbering](ex.ParentTx, key, "numbering")
	if err != nil {
		return err
	}
	ended, err := isEndedInstance(ex, numbering.AgentID)
	if err != nil {
		return err
	}

	// LastSeen is by the leader's clock, but the horizon is in log time, which is monotonic and may be far ahead of
	// that clock. Subtract the difference.
	cutoff := ex.Now.HorizonMillis - (ex.Now.LogMillis - ex.Now.ClockMillis)
	if !ended {
		cutoff -= numberingRetentionMillis
	}
	if int64(numbering.LastSeen) < cutoff {
		ex.ParentTx.Delete(key)
		ex.ParentTx.Delete(gapKey(latestGapTime(numbering), id))
	}
	return nil
}

// isEndedInstance reports whether an agent is an instance (one of several running copies, such as a pod) that was
// revoked, or whose access has expired.
func isEndedInstance(ex *module.Exec, id string) (bool, error) {
	agent, _, err := registry.LoadAgent(ex.ParentTx, id)
	return agent.IsInstance() && !agent.ActiveAt(ex.Now.ClockMillis), err
}
