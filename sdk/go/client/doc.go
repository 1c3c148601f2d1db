// Package client submits the work of AI agents to a bizra region and reads its record, over the HTTP API of the
// region's nodes.
//
// Start with [Client.OpenSession]. It returns a [Recorder], which asks the region before each tool call, with one
// proof. It can also record many finished actions in one request. A [Chain] is the part of it that signs steps ahead,
// for clients with their own queue. The other methods of [Client] sign and submit single proofs, and read receipts,
// sessions, agents, certificates and events.
//
// Every request may be repeated: a proof that is already in the ledger gets its first receipt again. So a Client
// retries until it has a decision. It waits as long as a node asks, and tries the next node of the region if one is
// down. A refusal is a decision. It is returned as a [Receipt] or a [Problem] with its code, and is not retried.
//
// A Client trusts the nodes. To check them, verify inclusion proofs ([Inclusion.Verify]) against certificates, bundles
// with package sdk/go/verify, or a whole ledger with package sdk/go/audit. Package node/nodetest runs a node in a test.
// Package sdk/go/shell derives the effects of shell commands.
//
// # Errors
//
// Test errors with [errors.Is] and [errors.As]. Every method that sends a request can return:
//   - a [*Problem], if a node answered with an error. It matches [ErrNotFound] for status 404, and wraps a
//     [*pci.Reject] if a gate denied a proof. Its method Temporary reports whether a later request may succeed;
//   - the cause of the context, if that ended first;
//   - the last error of the network, once [Config.RetriesMax] retries have failed.
//
// [WasRestored] recognizes the error for a cursor from before a restore. Each method names its further errors.
//
// # Types
//
// The types of the API are aliases of those in sdk/wire. A Client ignores JSON fields that it does not know.
package client
