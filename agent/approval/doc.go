// Package approval resolves tool calls that the rules alone cannot decide: calls that require approval or count toward
// a limit. It never holds the approver's key, and package policy determines which calls require approval.
//
// A [Gate] processes each attempt of a call as an [Inquiry]. The region is the source of truth for the state of a
// [Request]. All instances of an agent derive the same call ID, so any of them can use the approval. The [Manager]
// lists and ends requests.
//
// # What stops a double payment
//
// Only the region can spend an approval or count a call toward a limit. So the call's first step is submitted ahead,
// that is, before the call runs, and the call runs only with the region's receipt (spend.go). Two kinds of attempts are
// allowed without a receipt of their own, because they belong to a call that has one and is still running:
//
//   - A duplicate attempt: the same integration asks about the call again (duplicate_attempt.go).
//   - A second integration sees the call, such as a hook after the gateway (second_integration.go).
//
// An agent may find a way to write the files and the store in its home directory. Neither exception therefore rests on
// them alone: the first needs this process's memory, and the second the region's confirmation.
//
// # Terms
//
//   - A held call is denied until a person approves its request. The agent then retries it (hold.go).
//   - A prompt approval is given at the agent CLI's own prompt, by the user or by another hook. Unlike a signed
//     approval, the region cannot verify it.
//   - A local copy is a workstation's file with the unmasked arguments of a request (local_copy.go).
//   - A [StandingApproval] covers one rule in one project (standing.go, standing_use.go).
//   - A false alarm is a value that looks like a secret, but that a person has declared harmless (falsealarm.go).
//
// The tests that need a real region are in agent/integration.
package approval
