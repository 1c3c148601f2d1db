// Package client submits AI agents' tool calls to a bizra region and reads the region's ledger over the HTTP API.
//
// Create a [Client] with [New]. If you have an invitation, use [github.com/bizra/bizra/sdk/go/connect] instead. There
// are several ways to submit:
//   - [Client.OpenSession] returns a [Recorder], which requests authorization before each tool call and records the
//     result. Most agents need nothing else.
//   - [Client.Complete] and [Client.Submit] sign and submit one proof.
//   - A [Batch] signs and submits a sequence of proofs in batched requests, as `bizra submit` does.
//   - A [Chain] signs steps without waiting for their receipts, for programs that manage their own queue.
//
// The other [Client] methods read receipts, sessions, agents, certificates, and events, using the types in package
// [wire]. [github.com/bizra/bizra/sdk/go/integration] contains examples that run against a real node, and
// [github.com/bizra/bizra/node/nodetest] starts a node for use in your tests.
//
// # Retries
//
// Requests are idempotent: resubmitting a proof that is already in the ledger returns its original receipt. A Client
// therefore retries until it receives a decision, honoring Retry-After and failing over to the region's next node. A
// denial is a decision and is not retried. It is returned as an [outcome.Receipt] or a [wire.Problem] with its code.
//
// # Terms
//
// A step is a proof in a session. An accepted step adds a node to the session's DAG. The node's head is the digest of
// the proof, and a tip is a node that the next step can build on. A denied step may have a ledger entry, but adds no
// node. A submission is a signed envelope together with its attachments.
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
//   - the context's cause, if the context is done first;
//   - the last network error, once [Config.RetriesMax] retries have failed.
//
// Use [WasRestored] to detect a cursor that predates a restore. Other errors are documented on each method.
package client
