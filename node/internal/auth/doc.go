// Package auth authenticates requests and admits peers to a region.
//
// A [Resolver] maps a request's credentials to a [Principal]: a name, a role, a verified key, and a way to revalidate
// the credential. [Grants] resolves logins and tokens from the ledger, and [SSO] resolves OpenID Connect users. Neither
// stores sessions or requires a leader. An [AdmissionServer] handles peers joining with an invitation. Package api
// determines the role required for each route and proof.
package auth
