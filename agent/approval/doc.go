// Package approval names the calls that wait for a person, and asks the region what has become of them.
//
// Only the region knows whether a [Request] waits, is approved or was rejected, and only its receipt lets a call run.
// The replicas of an agent give a call the same id, so any of them can use its approval. A laptop keeps a copy of a
// request, because its arguments usually stay there. A [StandingApproval] is for one rule in one project.
// The package never has the approver's key, and does not decide which calls need an approval.
package approval
