// Package connect joins a region with an invitation, and sends HTTP requests to its voters over libp2p.
//
// An agent that submits its own proofs needs only [NewClient], which locates the region using environment variables.
//
// [Join] redeems an [Invitation] and returns a [Profile], which holds the client's credentials. [Profile.Connect]
// returns a [Conn], and [Conn.Client] returns an API client that uses it. User logins, workstations, and containers all
// follow these steps, each with its own key and files.
//
// The profile's key is the client's libp2p identity, so no token or certificate is required. A connection uses only
// nodes that prove they are voters under the profile's federation document. It fails over between them and discovers
// their replacements as long as one address or DNS name still reaches the region. It also renews the lease of a
// reusable invitation. Once the region rejects the key, requests fail with an error that matches [wire.ErrAccessEnded].
//
// A node has its own libp2p host and no profile, so it uses the lower-level [Redeem] and [Lease] directly.
//
// This package does not perform authorization; the region's ledger does. It also does not verify voters' responses. For
// that, see package sdk/go/verify.
package connect
