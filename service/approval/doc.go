// Package approval keeps the calls that wait for a person, and uses the approvals that people have signed.
//
// A [Request] is a file in the home. An agent may find a way to write it, so no file grants anything: an approval is in
// the region, and only the region's receipt lets a call run. A [StandingApproval] is for one rule in one project.
// The package never has the approver's key, and does not decide which calls need an approval.
package approval
