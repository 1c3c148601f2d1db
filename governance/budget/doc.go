// Package budget defines how much a session may do.
//
// A [Tier] limits the tool calls of a session. The state machine counts them, and nothing refills the count. [Limits]
// bound the tokens and dollars of model calls; gateways enforce those.
//
// A key can always open another session. Only its quotas and the limits of rules bound that.
package budget
