// Package setup creates the federation documents, keys and data directories needed to start a federation, region or
// node. It does not run a node.
//
// # Offline setup
//
// [NewFederation] bootstraps a federation, and [Amend] creates the next version of its document. Documents are
// validated before they are written, keys are never overwritten, and partially created directories are removed. Package
// operate proposes a document to a running region.
//
// # Bootstrapping a region from one server
//
// On the server, [AwaitBootstrap] generates a node key and waits for the holder of its invitation. That operator uses a
// [Bootstrapper], which sends only public keys. The region then starts a new federation or applies to join one, where a
// [RegionAcceptor] proposes it. The server generates region keys only for a login, so a wiped server never signs a
// second history with the old keys. However, it cannot detect that a sole voter's disk was restored from an old image.
// Either side can be interrupted and resumes when called again.
//
// # Joining a region
//
// [Join] generates a node key and connects using an invitation or just a voter's address. Prospective voters and nodes
// without an invitation wait for operator approval. A rejected attempt leaves nothing behind, and an interrupted one
// can be retried. Once its data directory is complete, the node can restart without the region or a valid invitation.
package setup
