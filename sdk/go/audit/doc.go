// Package audit checks a region's whole ledger from outside. It reads the entries from a node, executes them with the
// same state machine as the regions, and compares the result with the certificates.
//
// After a successful audit
//   - every entry is what the rules make of its proof, byte for byte, and every proof is signed by the key in it;
//   - every certificate that the node has is valid under the document in force there, and has the right
//     ledger root, state hash, log time and document;
//   - with [Config.Analyzer], no analysis of a tool call is provably false ([Report.Calls] has those not confirmed);
//   - the ledger has used the auditor's own document ([Config.Document]), if there is one, or a successor of it.
//
// An error that wraps [ErrInvalid] names the wrong entry, tile or certificate. Any other error means that the audit
// could not finish.
//
// An audit stores what it has executed, so the next one only checks the new entries. It does not check entries without
// a certificate, nor that other auditors see the same ledger: a quorum's certificates and outside witnesses do that. It
// cannot check that log time is the real time.
package audit
