// Package verify checks a region's records offline. It requires only a trusted federation document, not a node.
//
// Load the document with [NewTrust], then call [Trust.Verify] to check the bundle for a ledger entry. Obtain the
// document or its digest from a trusted source, such as an invitation, never from the node being checked. Bundles
// include any later versions of the document. [CheckEvidence] verifies evidence that a region has forked.
//
// [github.com/bizra/bizra/sdk/go/client.Client.Bundle] downloads a bundle. After joining with an invitation, use the
// profile's federation document:
//
//	trust, err := verify.NewTrust(profile.Document.Canonical(), "")
//
// [github.com/bizra/bizra/sdk/go/integration] has examples that run against a node.
//
// This package, audits, backups, the lake, logins, and workstations all rely on the same light client,
// [certificate.Client]. Use it directly to track a federation's documents or to verify a bare certificate.
//
// A valid bundle proves that a quorum of regions attested its entry. The regions trust the leader's analysis of a tool
// call; use package guard/leaderanalysis to replay it, or package sdk/go/audit to replay an entire ledger.
package verify
