package approvals

import "github.com/bizra/bizra/fsm/internal/kv"

// The records of this package.
const (
	stateApproval      kv.Prefix = "approval/"      // ‖ account: approvals of its calls; see [registry.Agent.Account]
	stateRequest       kv.Prefix = "request/"       // ‖ SHA-256 of an account ‖ "-" ‖ ID of a call, both in hexadecimal
	stateKeyedCall     kv.Prefix = "keyed/"         // ‖ digest of an account, a tool, an idempotency key and an input
	stateSpentApproval kv.Prefix = "redeemed/"      // ‖ SHA-256 of an account ‖ "-" ‖ ID of a call, both in hexadecimal
	stateSignatures    kv.Prefix = "signatures/"    // ‖ index of the entry of a request that needs several approvers
	stateLatestRequest kv.Prefix = "newest-request" // index of the latest entry that created a request
)
