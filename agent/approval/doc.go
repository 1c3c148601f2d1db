// Package approval decides about the calls that the rules cannot decide alone: those that require a person's approval,
// and those that count toward a limit.
//
// A [Gate] takes such a call through an [Inquiry]. Only the region knows whether a [Request] is pending, approved or
// rejected, and only its receipt lets the call run. The instances of an agent give a call the same id, so any of them
// can use its approval. A [StandingApproval] is for one rule in one project. The [Manager] lists and ends requests, and
// keeps a copy of each on a workstation, because its arguments usually stay there.
//
// The package never has the approver's key, and analyzes no call: package policy says which calls need an approval.
package approval
