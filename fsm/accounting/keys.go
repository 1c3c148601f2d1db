package accounting

import "github.com/bizra/bizra/fsm/internal/kv"

// The records of this package.
const (
	stateConduct       kv.Prefix = "conduct/"        // ‖ agent_id
	stateDenialCounts  kv.Prefix = "limit/"          // ‖ public key
	stateReputation    kv.Prefix = "reputation/"     // ‖ account, if it has had a violation
	stateRuleDenials   kv.Prefix = "rule-denials/"   // ‖ account with instances, if a rule has denied a call
	stateLimitUsage    kv.Prefix = "counted/"        // ‖ account ‖ 0 ‖ name of a rule with a limit
	stateTally         kv.Prefix = "tally/"          // ‖ end of a period ‖ digest of an account and a tag, in hex
	stateTallyDropped  kv.Prefix = "tally-dropped"   // ID of the last tally that [dropEndedTallies] has deleted
	stateLimitKey      kv.Prefix = "limit-key"       // see [LimitKey]
	stateGrantUsage    kv.Prefix = "access/usage/"   // ‖ key of an invitation: the quota that its agents share
	stateOwnerSpending kv.Prefix = "spending/owner/" // ‖ owner
	stateAgentSpending kv.Prefix = "spending/agent/" // ‖ agent_id
	stateNumbering     kv.Prefix = "numbering/"      // ‖ agent_id ‖ 0 ‖ machine
	stateGap           kv.Prefix = "gap/"            // ‖ time of latest gap ‖ agent_id ‖ 0 ‖ machine: its ID
)
