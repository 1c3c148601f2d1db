package certificate

import (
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
}

// ForVote tells the client that it verifies the snapshot from which a region's mirror starts. lastVote is the version
// of the document under which that region last voted for the mirrored ledger, or 0.
//
// After the regions or their keys have changed, the next certificate may need this region's vote, which needs the
// snapshot. So until the region has voted under the present keys, [Client.Verify] also accepts an earlier certificate
// that lacks only one signature of a quorum. Only present keys count, as always, and a quorum less one still includes
// an honest region, which has computed that state.
func (c *Client) ForVote(region string, lastVote int64) {
	c.voter = pendingVote{region: region, lastVote: lastVote}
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
	needed := federation.Quorum(len(doc.Regions)) - 1
	if len(signers) < needed {
		return refuse("%d of the present keys signed it, and %d are needed", len(signers), needed)
	}

	// Of two regions, the origin is a quorum less one. Only a region that it has just admitted must take its word.
	cosigners := slices.DeleteFunc(signers, func(name string) bool { return name == origin.Name })
	own, _ := doc.Region(p.region)
	justAdmitted := own.Generation == doc.KeysSince()
	if len(cosigners) == 0 && !justAdmitted {
		return refuse("no present key but the origin's signed it")
	}
	return Verified{point: point, note: note, cosigners: cosigners}, nil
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
