// Package certificate implements checkpoint certificates in the C2SP transparency log formats, signed refusals to
// cosign, and bundles, which prove a ledger entry offline.
//
// After replaying the entries that a checkpoint covers, a region adds a cosignature (c2sp.org/tlog-cosignature,
// cosignature/v1, signature type 0x04) using its cosign key. A certificate is the checkpoint note with the origin's
// signature and exactly enough cosignatures from other regions to form a quorum. A bundle combines a certificate with
// an entry, or part of the state, and its inclusion proof. Verifying a bundle requires only the federation document. In
// a tree of federations, an [AnchorChain] links the root's certificate to the certificate that covers the entry.
//
// [Client] is the light client. All code that imports, erases or adopts anything based on a peer's data relies on it to
// decide which federation documents and certificates to trust.
//
// A region's log key and cosign key have the same name, <federation>/<region>. Their key hashes differ.
//
// Every certificate has exactly one valid encoding. All functions are safe to call on untrusted input, and none uses
// the network, the clock or storage. Package consensus/attest decides whether to cosign, and the state machine prevents
// a region from cosigning conflicting checkpoints.
package certificate
