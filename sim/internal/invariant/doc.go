// Package invariant checks the guarantees of the system in a simulated federation: for example that certificates never
// contradict each other, and that acknowledged proofs are never lost.
//
// An [Auditor] learns from the hooks of the nodes and from the receipts that the workload passes on, and reads the
// ledgers in [Auditor.Audit]. It does not trust Byzantine regions, and replays every certified entry itself. Each
// [Invariant] counts its checks, so that a run can tell "held" from "never tested". The auditor changes no node.
package invariant
