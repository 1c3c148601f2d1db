// Package certificate implements certificates of checkpoints in the C2SP transparency-log formats, refusals to cosign,
// and bundles, which prove an entry offline.
//
// A region that has re-executed the entries that a checkpoint covers adds a cosignature (c2sp.org/tlog-cosignature,
// cosignature/v1, signature type 0x04) with its cosign key. A certificate is the checkpoint note with the origin's
// signature and exactly as many cosignatures of other regions as the quorum needs. A bundle is a certificate with an
// entry, or a part of the state, and its inclusion proof. It can be verified with the federation document alone. In a
// tree of federations, an [AnchorChain] leads from the root's certificate to that of the entry.
//
// [Client] is the light client. Everything that imports, erases or adopts on a peer's data asks it which document and
// which certificates to trust.
//
// A region's log key and cosign key have the same name, <federation>/<region>. Their key hashes differ.
//
// Every certificate has only one valid encoding. All functions accept hostile input, and none uses the network, the
// clock or storage. Package consensus/attest decides whether to cosign, and the state machine prevents a
// region from cosigning contradicting checkpoints.
package certificate
