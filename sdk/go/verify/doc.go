// Package verify checks offline what a region has recorded. It needs a trusted federation document, and no node.
//
// [NewTrust] takes that document, and [Trust.Verify] checks the bundle of one ledger entry. Get the document, or its
// digest, from a source that you trust, such as an invitation, and never from the node that is being checked. A bundle
// brings the later versions of the document with it. [CheckEvidence] checks the proof that a region has forked.
//
// [github.com/bizra/bizra/sdk/go/client.Client.Bundle] downloads a bundle. After joining with an invitation, the
// trusted document is that of the profile:
//
//	trust, err := verify.NewTrust(profile.Document.Canonical(), "")
//
// [github.com/bizra/bizra/sdk/go/integration] has examples that run against a node.
//
// Every check here, and in audits, backups, the lake, logins and workstations, relies on one light client,
// [certificate.Client]. Use that directly to follow a federation's documents, or to verify a bare certificate.
//
// A valid bundle shows that a quorum of regions attested its entry. The regions take the leader's analysis of a tool
// call as given: package sdk/go/leaderanalysis repeats it. Package sdk/go/audit replays a whole ledger.
package verify
