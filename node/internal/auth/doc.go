// Package auth decides who has sent a request, and who may join a region.
//
// A [Resolver] turns what a request presents into a [Principal]: a name, a role, a proven key, and a way to verify the
// credential again. [Grants] has the logins and tokens of the region's ledger, and [SSO] the people of an OpenID
// Connect provider. Neither stores sessions, and neither needs a leader. An [AdmissionServer] responds to peers that
// join with an invitation. Package api decides which role each route and each proof needs.
package auth
