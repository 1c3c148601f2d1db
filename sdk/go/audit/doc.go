// Package audit independently verifies a region's entire ledger. [Run] downloads the entries from a node, replays them
// through the same state machine that the regions use, and compares the result with the certificates.
//
// A successful audit guarantees that
//   - every entry is, byte for byte, what the rules produce for its proof, and every proof is signed by the key in it;
//   - every certificate on the node is valid under the federation document that was active at its size, and contains
//     the correct ledger root, state hash, log time, and document;
//   - if [Config.Analyzer] is set, no tool call analysis is provably false ([Report.Calls] counts unconfirmed
//     analyses);
//   - if [Config.Document] is set, the ledger has used that document or one of its successors.
//
// An error that wraps [ErrInvalid] identifies the invalid entry, tile, or certificate. Any other error means that the
// audit could not be completed. The replayed state is saved, so the next audit checks only new entries. See
// [github.com/bizra/bizra/sdk/go/integration] for a runnable example.
//
// An audit does not check uncertified entries, and it cannot verify that log time matches real time. It also does not
// check that other auditors see the same ledger; quorum certificates and external witnesses provide that guarantee.
package audit
