package mirrorquery

import (
	"context"
	"errors"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
)

var errUnknownState = errors.New("this node cannot confirm that the checkpoint has the correct state")

// Vouchers implements [certificate.FetchVouchers]. It passes this voter's own voucher for point to take, if it has one,
// and then those of all other voters until take has enough. take must verify them.
func (s *Service) Vouchers(
	ctx context.Context, version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) (enough bool),
) {
	// Several regions can list one voter, so offer the voucher under each name. The signature shows which one is right.
	takeResponse := func(regions []string, res *response) bool {
		for _, region := range regions {
			if take(certificate.Voucher{Region: region, Basis: res.Basis, Signature: res.Signature}) {
				return true
			}
		}
		return false
	}

	req := &request{Checkpoint: point.Body(), Version: version}
	if own, err := s.signVoucher(ctx, req); err == nil {
		takeResponse([]string{s.Region}, own)
	}
	s.queryAllVoters(ctx, req, takeResponse)
}

// Vouch returns this region's own voucher for point under a version of the federation document, without querying other
// voters.
func (s *Service) Vouch(ctx context.Context, version int64, point *checkpoint.Checkpoint) (certificate.Voucher, error) {
	own, err := s.signVoucher(ctx, &request{Checkpoint: point.Body(), Version: version})
	if err != nil {
		return certificate.Voucher{}, err
	}
	return certificate.Voucher{Region: s.Region, Basis: own.Basis, Signature: own.Signature}, nil
}

// signVoucher signs a voucher for the checkpoint in req with the region's cosign key. It fails unless this region has
// verified that checkpoint's state under the keys of the requested document version, or under the keys directly before
// them.
func (s *Service) signVoucher(ctx context.Context, req *request) (*response, error) {
	point, err := checkpoint.ParseBody(req.Checkpoint)
	if err != nil {
		return nil, err
	}

	verifiedVersion, err := s.verifiedVersion(ctx, point)
	if err != nil || verifiedVersion == 0 {
		return nil, errors.Join(errUnknownState, err)
	}

	var basis certificate.Basis
	var message []byte
	err = s.Read(s.Region, func(own *fsm.View) error {
		// Use the requested version, not the active one. The requesting region may be behind, and can learn of later
		// documents only through its mirrors.
		doc, err := own.Documents().ByVersion(req.Version)
		if err != nil {
			return err
		}

		basis, err = voucherBasis(own, verifiedVersion, doc.KeysSince())
		message = certificate.VoucherText(doc, basis, point)
		return err
	})
	if err != nil {
		return nil, err
	}

	key, err := s.CosignKey()
	if err != nil {
		return nil, err
	}
	signature, err := key.Sign(message)
	return &response{Signature: signature[:], Basis: basis}, err
}

// voucherBasis says under which keys a state was verified: the active ones, which were introduced in the document
// version keysSince, or the ones directly before them. verifiedVersion is the version under which it was verified. For
// any earlier keys, it returns errUnknownState.
func voucherBasis(own *fsm.View, verifiedVersion, keysSince int64) (certificate.Basis, error) {
	if verifiedVersion >= keysSince {
		return certificate.ActiveKeys, nil
	}

	previous, err := own.Documents().ByVersion(keysSince - 1)
	if err != nil {
		return "", err
	}

	// Each key change can deceive f more regions, so vouchers under older keys could add up to any threshold; see
	// "Imported states" in docs/design/safety.md.
	if verifiedVersion < previous.KeysSince() {
		return "", errUnknownState
	}
	return certificate.PreviousKeys, nil
}

// verifiedVersion returns the latest version of the federation document under which this region has verified the state
// of point, or 0 if it has not. It consults the region's own state, its mirror of the origin, and, right after a
// readmission, the mirrors that were set aside.
func (s *Service) verifiedVersion(ctx context.Context, point *checkpoint.Checkpoint) (version int64, err error) {
	var readmitted bool
	err = s.Read(s.Region, func(own *fsm.View) (err error) {
		if version, err = s.verifiedVersionInOwnState(own, point); err != nil {
			return err
		}
		readmitted, err = isJustReadmitted(own, point.Region())
		return err
	})
	if err != nil || point.Region() == s.Region {
		return version, err
	}

	// A mirror that cannot be read adds nothing, so its errors are ignored.
	fromMirror := func(mirror *fsm.View) error {
		verifications, err := mirror.Verifications()
		if err == nil && hasSeal(mirror, point) {
			version = max(version, verifications.VersionAt(point.Size))
		}
		return err
	}
	_ = s.Read(point.Region(), fromMirror)

	// A readmission sets aside the origin's mirrors in all regions at once, so only those can vouch for its state.
	if version == 0 && readmitted {
		_ = s.ReadAside(ctx, point.Region(), fromMirror)
	}
	return version, nil
}

// verifiedVersionInOwnState is the part of [Service.verifiedVersion] that reads own, this region's state. The region's
// own seals, and states that its operators have confirmed, count under any version. A vote counts under the version of
// its checkpoint.
func (s *Service) verifiedVersionInOwnState(own *fsm.View, point *checkpoint.Checkpoint) (version int64, err error) {
	origin := point.Region()
	if origin == s.Region && hasSeal(own, point) {
		return fsm.AnyVersion, nil
	}

	confirmed, err := own.Attestation().ConfirmedState(origin)
	if err != nil {
		return 0, err
	}

	// Without a confirmation, confirmed is the zero value, which an empty checkpoint would match.
	if point.Size > 0 && confirmed == checkpoint.StateIDOf(point) {
		return fsm.AnyVersion, nil
	}

	lock, err := own.Attestation().Lock(origin)
	if err != nil {
		return 0, err
	}

	// A region votes only for states that it has verified under the keys that are active at the time.
	for _, signed := range lock.Votes {
		if vote, err := checkpoint.ParseUnverified(signed); err == nil && *vote == *point {
			return vote.Document, nil
		}
	}
	return 0, nil
}

// isJustReadmitted reports whether the named region continues its ledger in a new generation for which this region has
// not voted yet. Only then may a peer's query make this node open stores that were set aside.
func isJustReadmitted(own *fsm.View, name string) (bool, error) {
	doc, err1 := own.Document()
	lock, err2 := own.Attestation().Lock(name)
	if err := errors.Join(err1, err2); err != nil {
		return false, err
	}

	origin, isListed := doc.Region(name)
	return isListed && origin.Keeps.Entries > 0 && len(lock.Votes) == 0, nil
}

// hasSeal reports whether the ledger in v has a seal that equals point. A read error counts as false.
func hasSeal(v *fsm.View, point *checkpoint.Checkpoint) bool {
	number, err := v.SealCovering(point.Size)
	if err != nil || number == v.Seals() {
		return false
	}

	seal, err := v.SealAt(number)
	return err == nil && *seal.Checkpoint() == *point
}
