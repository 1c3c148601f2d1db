package certificate

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
)

// ErrRetired means that a certificate was made before the regions or their keys last changed. It may be genuine, but
// whoever has the retired keys can forge one like it.
var ErrRetired = errors.New("its signers are no longer a quorum")

// Verified is a certificate that a [Client] trusts. Only a Client constructs one; the methods of the zero value panic.
type Verified struct {
	point     *checkpoint.Checkpoint
	note      []byte
	cosigners []string
}

// Checkpoint returns what the certificate says.
func (v Verified) Checkpoint() checkpoint.Checkpoint { return *v.point }

// Note returns the certificate without the lines of outside witnesses. The caller must not change it.
func (v Verified) Note() []byte { return v.note }

// Cosigners returns the regions whose signatures were verified, without the origin.
func (v Verified) Cosigners() []string { return v.cosigners }

// Verify verifies a certificate with the regions and keys of the latest trusted document. The certificate must name
// that document, or an earlier version with the same regions and keys. The lines of outside witnesses are ignored. An
// error wraps [ErrCertificate] or [ErrOtherDocument], and may also wrap [ErrRetired].
func (c *Client) Verify(served []byte) (Verified, error) {
	point, err := fsm.UnverifiedCheckpoint(served)
	if err != nil {
		return Verified{}, fmt.Errorf("%w: %w", ErrCertificate, err)
	}

	doc := c.Latest().document
	err = checkKeys(point, doc)
	if errors.Is(err, ErrRetired) && c.voter.isPendingUnder(doc) {
		return c.voter.verify(served, point, doc)
	}
	if err != nil {
		return Verified{}, err
	}

	note, err := withoutWitnesses(served, point, doc)
	if err != nil {
		return Verified{}, err
	}
	cosigners, err := point.CheckQuorum(note, doc)
	if err != nil {
		return Verified{}, fmt.Errorf("%w: %w", ErrCertificate, err)
	}
	return Verified{point: point, note: note, cosigners: cosigners}, nil
}

// checkKeys returns an error unless a checkpoint names doc, or an earlier version with the same regions and keys.
func checkKeys(point *checkpoint.Checkpoint, doc *federation.Document) error {
	isEarlier := point.Federation() == doc.Name && point.Document < doc.Version
	if !isEarlier {
		return CheckDocument(point, doc)
	}
	if point.Document < doc.KeysSince() {
		return fmt.Errorf("%w: it names version %d, and %w: the regions or their keys changed with version %d",
			ErrOtherDocument, point.Document, ErrRetired, doc.KeysSince())
	}
	return nil
}

// pendingVote describes a region that verifies a snapshot in order to vote for its ledger.
type pendingVote struct {
	region   string // "" if the client does not vote
	lastVote int64  // version of the document
	vouchers AskVouchers
}

// AskVouchers returns signatures of [VoucherText] from other regions. They need not be valid.
type AskVouchers func(*checkpoint.Checkpoint) []federation.Endorsement

// VoucherText returns what a region signs with its cosign key to say that a checkpoint has the correct state for its
// entries. That does not say that they are certified, and a voucher never counts toward a certificate.
func VoucherText(point *checkpoint.Checkpoint) []byte {
	return append([]byte("bizra-voucher/v1\n"), point.Body()...)
}

// ForVote tells the client that it verifies the snapshot from which a region's mirror starts. lastVote is the version
// of the document under which that region last voted for the mirrored ledger, or 0.
//
// After the regions or their keys have changed, the next certificate may need this region's vote, which needs the
// snapshot. So until the region has voted under the present keys, [Client.Verify] also accepts an earlier certificate
// if more regions stand behind it than may lie. Only present keys count, as always: a region has either signed the
// certificate with its present key, or vouches for it now. vouchers is called only if the signatures are too few.
//
// That proves the snapshot's state, but not that a quorum has signed it. Never report that note as a certificate.
func (c *Client) ForVote(region string, lastVote int64, vouchers AskVouchers) {
	c.voter = pendingVote{region: region, lastVote: lastVote, vouchers: vouchers}
}

// isPendingUnder reports whether the region has yet to vote under the keys of a document.
func (p pendingVote) isPendingUnder(doc *federation.Document) bool {
	_, isListed := doc.Region(p.region)
	return isListed && p.lastVote < doc.KeysSince()
}

// verify verifies a certificate that is older than the keys of doc. See [Client.ForVote].
func (p pendingVote) verify(note []byte, point *checkpoint.Checkpoint, doc *federation.Document) (Verified, error) {
	refuse := func(format string, args ...any) (Verified, error) {
		return Verified{}, fmt.Errorf("%w: it names version %d, and %w: %s",
			ErrOtherDocument, point.Document, ErrRetired, fmt.Sprintf(format, args...))
	}

	origin, isListed := doc.Region(point.Region())
	if !isListed {
		return refuse("region %s has left", point.Region())
	}

	// What an earlier generation signed beyond the kept entries was lost, or was a lie.
	if point.Origin != doc.Origin(origin.Name) && point.Size > origin.Keeps.Entries {
		return refuse("it has entries that generation %d of region %s did not keep", origin.Generation, origin.Name)
	}

	signers := presentSigners(note, point, doc)
	if !p.includesHonestRegion(signers, origin.Name, doc) {
		signers = addVouchers(signers, p.vouchers(point), point, doc)
	}
	if !p.includesHonestRegion(signers, origin.Name, doc) {
		return refuse("only the regions %q have signed it with their present keys, or vouch for it", signers)
	}

	cosigners := slices.DeleteFunc(signers, func(name string) bool { return name == origin.Name })
	return Verified{point: point, note: note, cosigners: cosigners}, nil
}

// includesHonestRegion reports whether the signers are more than may lie. Fewer than four regions tolerate no liar, but
// even then the origin's word is not enough, except for the second region that it has just admitted.
func (p pendingVote) includesHonestRegion(signers []string, origin string, doc *federation.Document) bool {
	if len(doc.Regions) > 2 {
		return len(signers) > max(1, federation.FaultsTolerated(len(doc.Regions)))
	}

	own, _ := doc.Region(p.region)
	justAdmitted := own.Generation == doc.KeysSince()
	return slices.Contains(signers, p.region) || (justAdmitted && slices.Contains(signers, origin))
}

// addVouchers adds the regions with a valid voucher to the signers of a checkpoint.
func addVouchers(
	signers []string, vouchers []federation.Endorsement, point *checkpoint.Checkpoint, doc *federation.Document,
) []string {
	text := VoucherText(point)
	for _, voucher := range vouchers {
		region, isListed := doc.Region(voucher.Region)
		isNew := isListed && !slices.Contains(signers, region.Name)
		if isNew && ed25519.Verify(region.CosignKey[:], text, voucher.Signature[:]) {
			signers = append(signers, region.Name)
		}
	}
	return signers
}

// presentSigners returns the regions that signed a certificate with the keys that they have in doc.
func presentSigners(note []byte, point *checkpoint.Checkpoint, doc *federation.Document) (signers []string) {
	body := point.Body()
	lines := slices.Collect(strings.Lines(strings.TrimPrefix(string(note), string(body)+"\n")))

	for i := range doc.Regions {
		region := &doc.Regions[i]
		name := doc.Origin(region.Name)

		// An honest region never signs under a version from before its keys.
		if region.KeysSince() > point.Document {
			continue
		}

		// Only the first line with its name is tried, so a note cannot make this slow.
		at := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "— "+name+" ") })
		if at < 0 {
			continue
		}

		var err error
		if line := []byte(lines[at]); region.Name == point.Region() {
			_, err = checkpoint.Open(slices.Concat(body, []byte("\n"), line), name, region.LogKey)
		} else {
			_, err = checkLine(point, body, line, doc, region.Name)
		}
		if err == nil {
			signers = append(signers, region.Name)
		}
	}
	return signers
}
