// Package connect joins a region with an invitation, and sends HTTP requests to its voters over libp2p.
//
// An agent that submits its own proofs needs only [NewClient], which finds its region in the environment.
//
// [Join] redeems an [Invitation] and returns a [Profile], which is the client's membership. [Profile.Connect] returns
// a [Conn], and [Conn.Client] returns an API client that uses it. A person's login, a workstation and a container all
// take these steps, each with its own key and files.
//
// The profile's key is the client's libp2p identity, so it needs neither a token nor a certificate. A connection uses
// only nodes that prove to be voters under the profile's federation document. It fails over between them, and finds
// their successors as long as one address or DNS name leads to the region. It keeps the lease of a reusable invitation.
// Once the region refuses the key, requests fail with an error that matches [wire.ErrAccessEnded].
//
// A node has its own libp2p host and no profile. It uses the parts that Join and Conn are made of: [Redeem] and
// [Lease].
//
// The package does not decide what a client may do: the region's ledger does. Nor does it verify what a voter reports.
// For that, see package sdk/go/verify.
package connect
