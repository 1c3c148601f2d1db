// Package budget defines the limits on a session's tool calls and on model spending.
//
// A [Tier] limits the tool calls of a session. The state machine counts them, and the count is never reset. [Limits]
// caps the tokens and the cost of model calls, and is enforced by gateways.
//
// An agent can always open another session. Only its quotas and the limits in the constitution's rules restrict its
// usage across sessions.
package budget
