// Package audit verifies a region's whole ledger from outside. [Run] downloads the entries from a node, replays them
// with the regions' own state machine, and compares the result with the certificates.
//
// A successful audit guarantees that
//   - every entry is, byte for byte, what the rules produce for its proof, and every proof is signed by the key in it;
//   - every certificate that the node has is valid under the federation document that was active at its size, and has
//     the right ledger root, state hash, log time and document;
//   - with [Config.Analyzer], no analysis of a tool call is provably false ([Report.Calls] has those not confirmed);
//   - the ledger has used the auditor's own document ([Config.Document]), if there is one, or a successor of it.
//
// An error that wraps [ErrInvalid] names the wrong entry, tile or certificate. Any other error means that the audit
// could not finish. An audit stores the replayed state, so the next one checks only new entries.
// [github.com/bizra/bizra/sdk/go/integration] has a runnable example.
//
// An audit does not check entries without a certificate, nor that other auditors see the same ledger: a quorum's
// certificates and outside witnesses do that. It cannot check that log time is the real time.
package audit
