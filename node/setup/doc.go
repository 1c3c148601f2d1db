// Package setup makes the documents, keys and data directories that a federation, a region or a node starts from. It
// does not run a node.
//
// # Without a network
//
// [NewFederation] bootstraps a federation, and [Amend] makes the next version of its document. A document is checked
// before it is written, a key is never overwritten, and a directory that could not be filled is removed again. Package
// operate proposes a document to a running region.
//
// # Bootstrapping a region from one server
//
// [AwaitBootstrap] is the server's side: it makes a node key, and waits for the holder of its invitation.
// [Bootstrapper] is that operator's side, and sends only public keys. The region then begins a federation, or asks to
// join one, where a [RegionAcceptor] proposes it. A server makes the region's keys only for a login, so a wiped server
// never signs a second history with the old ones. But it cannot recognize an old image of a lone voter's disk. Each
// side can be interrupted at any point, and continues when it is called again.
//
// # Joining a region
//
// With [Join], a node makes its own key, and uses an invitation or only a voter's address. A future voter, and a
// node without an invitation, wait until operators accept them. A refusal leaves nothing behind, an interrupted attempt
// can be repeated, and a finished data directory needs neither the region nor a valid invitation to start again.
package setup
