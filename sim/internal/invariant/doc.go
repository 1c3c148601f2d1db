// Package invariant checks the system's guarantees in a simulated federation, for example that certificates never
// conflict and that acknowledged proofs are never lost.
//
// An [Auditor] collects events from node hooks and receipts from the workload, and reads the ledgers in
// [Auditor.Audit]. It does not trust Byzantine regions and independently replays every certified entry. Each
// [Invariant] counts its checks, so a run can distinguish "held" from "never tested". The auditor never modifies a
// node.
package invariant
