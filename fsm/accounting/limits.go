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

// CountCall adds a call to the agent's usage of a rule's limit, rule.Above, which caps the number of calls or the sum
// of one argument per period. It returns nil if the call fits, and otherwise how it exceeds the limit. It writes to
// [module.Exec.Tx], so the count is rolled back if the proof is denied.
func CountCall(
	ex *module.Exec, agent *registry.Agent, call *toolcall.Call, rule *effect.Rule,
) (*outcome.Excess, error) {
	limit := &rule.Above
	key := stateLimitUsage.Key(agent.Account() + "\x00" + rule.Name)
	var usage limitUsage
	if _, err := kv.Load(ex.Tx, key, &usage); err != nil {
		return nil, err
	}

	// Start from zero in a new period of log time, the ledger's monotonic clock, or if the rule now measures something
	// else.
	start, end := limit.Per.Bounds(ex.Now.LogMillis)
	if usage.StartMillis != start || usage.Per != limit.Per || usage.Sum != limit.Sum {
		usage = limitUsage{Sum: limit.Sum, Per: limit.Per, StartMillis: start}
	}

	excess := call.Excess(limit, usage.Used)
	if excess != nil {
		excess.Resets = outcome.Time(ex.Now.ClockAt(end))
	}

	// Approved calls can exceed the limit indefinitely, so saturate the sum to prevent an overflow.
	amount, _ := call.AmountFor(limit)
	usage.Used = min(usage.Used+amount, 2*effect.AmountMax)
	return excess, kv.Save(ex.Tx, key, &usage)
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
