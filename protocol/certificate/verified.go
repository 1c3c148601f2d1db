package certificate

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// ErrRetired indicates that a certificate predates the last change to the regions or their keys. It may be genuine, but
// anyone who holds the retired keys could have forged it.
var ErrRetired = errors.New("the certificate's signers are no longer a quorum")

// Verified is a certificate that a [Client] trusts. Only a Client can construct one; methods on the zero value panic.
type Verified struct {
	point     *checkpoint.Checkpoint
	note      []byte
	cosigners []string
}

// Checkpoint returns the certified checkpoint.
func (v Verified) Checkpoint() checkpoint.Checkpoint { return *v.point }

// Note returns the certificate without external witness signatures. The caller must not modify it.
func (v Verified) Note() []byte { return v.note }

// Cosigners returns the regions whose signatures were verified, excluding the origin.
func (v Verified) Cosigners() []string { return v.cosigners }

// Verify verifies a certificate against the regions and keys of the latest trusted federation document. The certificate
// must reference that document, or an earlier version with the same regions and keys. External witness signatures are
// ignored. Any error wraps [ErrCertificate] or [ErrOtherDocument], and may also wrap [ErrRetired].
func (c *Client) Verify(served []byte) (Verified, error) {
	point, err := checkpoint.ParseUnverified(served)
	if err != nil {
		return Verified{}, fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	doc := c.Latest().document
	err = checkKeys(point, doc)

	// A region that needs this state in order to cosign (see ForVote) may accept a certificate under retired keys.
	// Those may have leaked, so its signatures prove nothing, and enough regions must confirm the state with their
	// current keys instead.
	if errors.Is(err, ErrRetired) && c.votingRegion.name != "" {
		if stateErr := c.VerifyState(point); stateErr != nil {
			return Verified{}, fmt.Errorf("%w; %w", err, stateErr)
		}
		return Verified{point: point, note: served}, nil
	}
	if err != nil {
		return Verified{}, err
	}

	note, err := stripWitnesses(served, point, doc)
	if err != nil {
		return Verified{}, err
	}
	cosigners, err := point.CheckQuorum(note, doc)
	if err != nil {
		return Verified{}, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	return Verified{point: point, note: note, cosigners: cosigners}, nil
}

// checkKeys returns an error unless a checkpoint references the federation document doc, or an earlier version with the
// same regions and keys. The error wraps [ErrOtherDocument], and also [ErrRetired] if they have changed since that
// version.
func checkKeys(point *checkpoint.Checkpoint, doc *federation.Document) error {
	isEarlier := point.Federation() == doc.Name && point.Document < doc.Version
	if !isEarlier {
		return CheckDocument(point, doc)
	}

	// Retired keys may have leaked, so trust never moves backward (invariant 2 in docs/spec/safety.md).
	if point.Document < doc.KeysSince() {
		return fmt.Errorf("%w: it references version %d, and %w: the regions or their keys changed in version %d",
			ErrOtherDocument, point.Document, ErrRetired, doc.KeysSince())
	}
	return nil
}
