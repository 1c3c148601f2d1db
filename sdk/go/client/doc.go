// Package client submits the tool calls of AI agents to a bizra region and reads its ledger, over the HTTP API.
//
// Create a [Client] with [New]. If you have an invitation, get one from [github.com/bizra/bizra/sdk/go/connect]
// instead. Then choose how to submit:
//   - [Client.OpenSession] returns a [Recorder], which asks the region before each tool call, and records the result.
//     Most agents need nothing else.
//   - [Client.Complete] and [Client.Submit] sign and submit one proof.
//   - A [Batch] signs and submits a sequence of proofs in few requests, as `bizra submit` does.
//   - A [Chain] signs steps ahead of their receipts, for programs with their own queue.
//
// The other methods of [Client] read receipts, sessions, agents, certificates and events, as types of package [wire].
// [github.com/bizra/bizra/sdk/go/integration] has runnable examples against a real node, and
// [github.com/bizra/bizra/node/nodetest] starts such a node in your tests.
//
// # Retries
//
// Requests are idempotent: a proof that is already in the ledger gets its original receipt. So a Client retries until
// it has a decision. It honors Retry-After, and fails over to the region's next node. A denial is a decision. It is
// returned as an [outcome.Receipt] or a [wire.Problem] with its code, and is not retried.
//
// # Trust
//
// A Client trusts the nodes. To check them, pass the result of [Client.Bundle] to
// [github.com/bizra/bizra/sdk/go/verify], or replay a whole ledger with [github.com/bizra/bizra/sdk/go/audit].
//
// # Errors
//
// Test errors with [errors.Is] and [errors.As]. Every method that sends a request can return:
//   - a [*wire.Problem], if a node responded with an error. It matches [wire.ErrNotFound] for status 404, and wraps a
//     [*pci.Reject] if a gate denied a proof. [wire.Problem.Temporary] reports whether a later request may succeed;
//   - the cause of the context, if that ended first;
//   - the last network error, once [Config.RetriesMax] retries have failed.
//
// [WasRestored] recognizes the error for a cursor from before a restore. Each method documents its other errors.
package client
