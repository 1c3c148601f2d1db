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
// During a run, an [Auditor] checks every invariant of the system, one [Invariant] each: for example that certificates
// never contradict each other, and that acknowledged proofs are never lost. It does not trust Byzantine regions.
//
// Everything runs inside a testing/synctest bubble. A [Watchdog] outside of it detects when virtual time stops.
package sim
