package mirrorfetch

import (
	"crypto/ed25519"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of the protocol.
const (
	requestBytesMax = 4 << 10
	// responseBytesMax has room for the adoption of the longest federation document.
	responseBytesMax = 2*federation.DocumentBytesMax + 4<<10
	// partBytes is the size of a batch of entries, and of a part of a snapshot.
	partBytes = 256 << 10
)

// Codes of a [p2p.RemoteError].
const (
	codeSignature   = "signature"   // the credential is not valid for the caller
	codeUnapproved  = "unapproved"  // the caller has no active grant for that ledger
	codeUnavailable = "unavailable" // the server does not have what was requested
)

// Credential proves that an operator of a region wants one peer to read that region's ledger. It is not a secret,
// because it is useless without the peer's private key.
type Credential struct {
	_         struct{} `cbor:",toarray"`
	Origin    string   // the region
	Operator  federation.Key
	Signature [ed25519.SignatureSize]byte
}

// Sign returns the credential with which the peer that has peerKey asks other regions for their copies of the ledger of
// the region origin. operator is an operator key or the recovery key of that region.
func Sign(doc *federation.Document, origin string, peerKey federation.Key, operator pci.Signer) (Credential, error) {
	signature, err := operator.Sign(credentialMessage(doc, origin, peerKey))
	if err != nil {
		return Credential{}, fmt.Errorf("sign the request for the mirrors of other regions: %w", err)
	}
	return Credential{Origin: origin, Operator: operator.Public(), Signature: signature}, nil
}

// credentialMessage returns the bytes that an operator signs for a [Credential]. They name no version of the federation
// document, because the recovering region may not know the active one.
func credentialMessage(doc *federation.Document, origin string, peerKey federation.Key) []byte {
	return fmt.Appendf(nil, "bizra-mirror-request/v1\n%s\n%v\n", checkpoint.OriginLine(doc.Name, origin), peerKey)
}

// verify returns an error unless the credential is signed for peerKey, by an operator or the recovery key of its
// origin. doc is the active federation document, which lists those keys.
func (c *Credential) verify(doc *federation.Document, peerKey federation.Key) error {
	origin, isListed := doc.Region(c.Origin)
	if !isListed {
		return fmt.Errorf("version %d of the federation document has no region %.63q", doc.Version, c.Origin)
	}
	if !origin.IsOperator(c.Operator) && !origin.IsRecoveryKey(c.Operator) {
		return fmt.Errorf("the signer is neither an operator nor the recovery key of region %s in version %d of the "+
			"federation document", c.Origin, doc.Version)
	}
	if !ed25519.Verify(c.Operator[:], credentialMessage(doc, c.Origin, peerKey), c.Signature[:]) {
		return fmt.Errorf("the request from region %s is not signed for this peer", c.Origin)
	}
	return nil
}

// request has a credential, and one of the other fields.
type request struct {
	Credential Credential `cbor:"1,keyasint"`

	// These need no approval.
	LedgerHead *checkpoint.TreeHead `cbor:"2,keyasint,omitempty"` // the caller's; requests an [offer]
	Adoption   int64                `cbor:"3,keyasint,omitempty"` // a version of the federation document
	Voucher    *voucherRequest      `cbor:"4,keyasint,omitempty"`

	// These need an approval.
	Batch    *fsm.BatchRequest `cbor:"5,keyasint,omitempty"`
	Document *[32]byte         `cbor:"6,keyasint,omitempty"` // digest of a document that an entry names
	Snapshot *filePosition     `cbor:"7,keyasint,omitempty"`
}

type voucherRequest struct {
	_          struct{} `cbor:",toarray"`
	Version    int64    // of the federation document
	Checkpoint []byte   // its body
}

// filePosition is an offset in the file of a snapshot.
type filePosition struct {
	_      struct{} `cbor:",toarray"`
	Size   int64    // number of entries that the snapshot covers, which identifies it
	Offset int64    // in bytes
}

type response struct {
	Offer   offer               `cbor:"1,keyasint,omitzero"`
	Voucher certificate.Voucher `cbor:"2,keyasint,omitzero"`
	Batch   fsm.Batch           `cbor:"3,keyasint,omitzero"`
	Data    []byte              `cbor:"4,keyasint,omitempty"` // an adoption, a document, or a part of a snapshot
}

// approval says what a region's operators have decided about a caller.
type approval uint8

const (
	approvalNone   approval = iota // they have not decided
	approvalActive                 // it may read
	approvalEnded                  // its grant was revoked or has expired, and its key can never get another
)

// offer is what a server claims about its mirror.
type offer struct {
	Region   string   `cbor:"1,keyasint"` // of the server
	Version  int64    `cbor:"2,keyasint"` // of its federation document
	Approval approval `cbor:"3,keyasint,omitempty"`
	// Voters has the multiaddrs of the other voters of its region, with /p2p/ID.
	Voters []string `cbor:"4,keyasint,omitempty"`

	// Served is the latest certificate whose entries the mirror has. Latest is a longer one that the server knows.
	Served []byte `cbor:"5,keyasint,omitempty"`
	Latest []byte `cbor:"6,keyasint,omitempty"`
	// Root is the mirror's root at the size of the caller's ledger, and Proof shows that Served extends it.
	Root  tlog.Hash      `cbor:"7,keyasint"`
	Proof tlog.TreeProof `cbor:"8,keyasint,omitempty"`

	First    int64 `cbor:"9,keyasint,omitempty"`  // index of the mirror's first entry
	Snapshot int64 `cbor:"10,keyasint,omitempty"` // size of its latest snapshot
}
