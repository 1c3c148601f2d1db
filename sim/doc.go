// Package sim runs a whole federation in one process and in virtual time. It uses the real [node.Node], with a
// simulated network (sim/memnet), disk and clock. It does not simulate bandwidth, processor time or a real file system.
//
// [Simulate] runs a [Plan]: agents run sessions, trade and send bad proofs while nodes crash, links fail, regions lie
// and peers attack. It returns a [report.Report], which cmd/bizra-sim prints. Plans come from scenario files
// ([LoadScenario]) or from a seed ([Swarm]).
//
// [RunTwins] runs a generated attack instead, which a [Schedule] describes in one line.
//
// A plan with a [Tree] runs many federations, which anchor their certificates in their parents.
//
// Package sim/internal/world has the nodes, disks and links on which faults and workloads act. During a run, the
// auditor of sim/internal/invariant checks every invariant of the system.
//
// Everything runs inside a testing/synctest bubble. A [Watchdog] outside of it detects when virtual time stops.
package sim
