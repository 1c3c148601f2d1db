// Package governance is the parent of the packages that decide what an agent may do. It exports nothing.
//
// These packages are deterministic: they use no I/O, clocks, or goroutines, and produce bit-identical results on every
// CPU. A region's state machine, an agent's machine, and an auditor therefore run the same code and reach the same
// decision. None of the packages depends on the server.
//
// To see how a tool call is evaluated, read these three in order:
//   - [github.com/bizra/bizra/governance/effect] describes what a call does, and evaluates rules against that.
//   - [github.com/bizra/bizra/governance/constitution] parses the policy document that contains the rules and
//     thresholds.
//   - [github.com/bizra/bizra/governance/fate] scores a call for fidelity, accountability, transparency and ethics.
//
// The others track an agent over time:
//   - [github.com/bizra/bizra/governance/session] is the state graph of a session, with branches, merges and rollbacks.
//   - [github.com/bizra/bizra/governance/budget] limits the tool calls of a session, and the spending on models.
//   - [github.com/bizra/bizra/governance/ntu] summarizes recent observations as belief, entropy and potential.
//   - [github.com/bizra/bizra/governance/reputation] computes an agent's reputation and its circuit breaker.
//   - [github.com/bizra/bizra/governance/market] allocates compute with Harberger licenses and a floor.
//
// Package [github.com/bizra/bizra/pci] defines the signed proofs that carry these inputs, and
// [github.com/bizra/bizra/protocol] the formats that record the decisions.
package governance
