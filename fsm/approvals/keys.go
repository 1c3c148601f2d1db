package approvals

import "github.com/bizra/bizra/fsm/internal/kv"

// The records of this package.
const (
	stateApproval      kv.Prefix = "approval/"      // ‖ account: approvals of its calls; see [registry.Agent.Account]
	stateRequest       kv.Prefix = "request/"       // ‖ SHA-256 of an account ‖ "-" ‖ id of a call, both in hexadecimal
	stateLatestRequest kv.Prefix = "newest-request" // index of the last entry that made one
)
