package accounting

import (
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/toolcall"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
)

// A rule with a limit applies only above that limit. The region tracks the usage, so that the instances of an agent
// cannot overspend together. Every accepted step counts, even if a person approved it or its call later fails.

// limitUsage is what an account has used of a rule's limit in one period. It is kept if only the limit's value changes.
type limitUsage struct {
	_           struct{} `cbor:",toarray"`
	Sum         string
	Per         effect.Period
	StartMillis int64 // log time
	Used        int64 // in millionths
}

func usageKey(sharer string, rule *effect.Rule) []byte {
	return stateLimitUsage.Key(sharer + "\x00" + rule.Name)
}

// inPeriod starts from zero in a new period of log time, the ledger's monotonic clock, or if the rule now measures
// something else.
func (u limitUsage) inPeriod(limit *effect.Limit, startMillis int64) limitUsage {
	if u.StartMillis != startMillis || u.Per != limit.Per || u.Sum != limit.Sum {
		return limitUsage{Sum: limit.Sum, Per: limit.Per, StartMillis: startMillis}
	}
	return u
}

// CountCall adds a call to the agent's usage of a rule's limit, rule.Above, which caps the number of calls or the sum
// of one argument per period. It returns nil if the call fits, and otherwise how it exceeds the limit. It writes to
// [module.Exec.Tx], so the count is rolled back if the proof is denied.
func CountCall(
	ex *module.Exec, agent *registry.Agent, call *toolcall.Call, analysis *outcome.Analysis, rule *effect.Rule,
) (*outcome.Excess, error) {
	limit := &rule.Above
	start, end := limit.Per.Bounds(ex.Now.LogMillis)
	sharer, scope := sharerOf(agent, rule)
	key := usageKey(sharer, rule)
	if limit.Each != "" {
		tag := analysis.TagFor(rule.Name)
		if tag == "" {
			return explainMissingTag(ex, analysis, rule)
		}
		key = tallyKey(end, sharer, tag)
	}

	var usage limitUsage
	found, err := kv.Load(ex.Tx, key, &usage)
	if err == nil && !found && limit.Each != "" {
		err = dropEndedTallies(ex)
	}
	if err != nil {
		return nil, err
	}

	usage = usage.inPeriod(limit, start)
	excess := call.Excess(limit, usage.Used)
	if excess != nil {
		excess.Resets = outcome.Time(ex.Now.ClockAt(end))
		excess.Across = scope
	}

	// Approved calls can exceed the limit indefinitely, so saturate the sum to prevent an overflow.
	amount, _ := call.AmountFor(limit)
	usage.Used = min(usage.Used+amount, 2*effect.AmountMax)
	return excess, kv.Save(ex.Tx, key, &usage)
}

// sharerOf returns the key under which an agent's calls count toward a rule's limit, and the scope, unless that is the
// agent.
func sharerOf(agent *registry.Agent, rule *effect.Rule) (string, effect.Scope) {
	// A program on a person's machine can get an agent of any name, and so can one that registers itself.
	choosesName := agent.Attended || agent.SelfRegistered || agent.IsAdded()

	// No account has an empty name.
	switch scope := rule.SharedAcross(agent.SelfRegistered, choosesName); scope {
	case effect.AcrossAll:
		return "\x00", scope
	case effect.AcrossOwner:
		return agent.Payer() + "\x00", scope
	default:
		return agent.Account(), ""
	}
}

// denialCounts counts the denied proofs of a key in one minute of log time.
type denialCounts struct {
	_          struct{} `cbor:",toarray"`
	Minute     int64
	Refusals   int64
	Mismatches int64 // denials that happen to honest agents too, with a limit of their own
}

// CountDenial rate limits the denied proofs of a public key, because each takes a ledger entry. If this minute's limit
// was already reached, it counts nothing and returns true. Benign denials, which honest agents also get, have a
// separate limit. It writes to [module.Exec.ParentTx], which the denial does not roll back.
func CountDenial(ex *module.Exec, key [32]byte, benign bool) (limited bool, err error) {
	var counts denialCounts
	recordKey := stateDenialCounts.Key(string(key[:]))
	if _, err := kv.Load(ex.ParentTx, recordKey, &counts); err != nil {
		return false, err
	}
	if minute := ex.Now.Minute(); counts.Minute != minute {
		counts = denialCounts{Minute: minute}
	}

	count := &counts.Refusals
	limit := ex.Doc.Constitution.Limits.RefusalsPerMinute
	if benign {
		count = &counts.Mismatches
		limit = ex.Doc.Constitution.Limits.StateMismatchesPerMinute
	}
	if *count >= limit {
		return true, nil
	}

	*count++
	return false, kv.Save(ex.ParentTx, recordKey, &counts)
}
