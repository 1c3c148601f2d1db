// Package mirrorfetch recovers a region's ledger from other regions' mirrors after the region has lost its disks.
//
// A [Server] responds only to requests that an operator key or the recovery key of that region has signed for the
// caller's peer ID. Such a caller learns the latest certificate. It gets entries and snapshots only while an operator
// of the serving region has approved it with a grant of the role [grant.Recovery].
//
// [Fetch] trusts no server. It applies an entry only after it has verified that the entry is in the tree of a
// certificate which the light client accepts. A Byzantine or stalled server can therefore only delay recovery.
//
// The package transfers no attachments, because mirrors have none, and it changes no mirror. "Recovery from mirrors" in
// docs/spec/safety.md gives the safety argument.
//
// The origin is the region that is being recovered. A voucher is a region's signed statement that a checkpoint has the
// correct state.
package mirrorfetch
