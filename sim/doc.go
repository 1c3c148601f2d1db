// Package sim runs an entire federation in a single process using virtual time. It uses the real [node.Node] with a
// simulated network (sim/memnet), disk and clock. Package sim/geo estimates latencies. CPU, disk and bandwidth are
// unlimited.
//
// [Simulate] runs a [Plan], in which agents run sessions, trade and submit invalid proofs while nodes crash, links
// fail, regions turn Byzantine and peers attack. It returns a [report.Report], which cmd/bizra-sim prints. Plans are
// loaded from scenario files ([LoadScenario]) or generated from a seed ([Swarm]).
//
// Package sim/twins generates and runs attacks by Byzantine regions.
//
// A plan with a [Tree] runs many federations, which anchor their certificates in their parents.
//
// Package sim/internal/world provides the nodes, disks and links that faults and workloads act on. During a run, the
// auditor in sim/internal/invariant checks every system invariant. Package sim/internal/harness combines the two.
//
// Everything runs inside a testing/synctest bubble. A [Watchdog] outside the bubble detects when virtual time stalls.
package sim
