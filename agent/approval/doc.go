// Package approval resolves tool calls that the rules alone cannot decide: calls that require approval or count toward
// a limit.
//
// A [Gate] processes each call as an [Inquiry]. The region is the source of truth for the state of a [Request], and the
// call runs only with the region's receipt. All instances of an agent derive the same call ID, so any of them can use
// the approval. A [StandingApproval] covers one rule in one project. The [Manager] lists and closes requests, and
// stores a copy on the workstation, where the arguments usually stay.
//
// The package never holds the approver's key. Package policy determines which calls require approval.
//
// Most tests of this package need a region, and are in agent/integration.
package approval
