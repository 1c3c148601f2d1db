package mirrorquery

import (
	"context"
	"errors"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
)

var errUnknownState = errors.New("this node cannot confirm that the checkpoint has the correct state")

// Vouchers implements [certificate.FetchVouchers]. Vouchers passes this voter's own to take, if it has one, and then
// those of all other voters until take has enough. take must verify them.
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

// Vouch returns this region's voucher under a version of the federation document. It queries no other voter.
func (s *Service) Vouch(ctx context.Context, version int64, point *checkpoint.Checkpoint) (certificate.Voucher, error) {
	own, err := s.signVoucher(ctx, &request{Checkpoint: point.Body(), Version: version})
	if err != nil {
		return certificate.Voucher{}, err
	}
	return certificate.Voucher{Region: s.Region, Basis: own.Basis, Signature: own.Signature}, nil
}

// CanVouch reports whether a voter of another region responds with a voucher for a checkpoint, which shows that it has
// replayed the checkpoint and can use its cosign key. The signature is not verified, so use this only for diagnosis.
func (s *Service) CanVouch(ctx context.Context, voter peer.ID, point *checkpoint.Checkpoint) bool {
	ctx, cancel := progress.WithTimeout(network.WithForceDirectDial(ctx, "no backoff"), queryTimeout)
	defer cancel()

	req := &request{Checkpoint: point.Body(), Version: point.Document}
	return p2p.CallLimit(ctx, s.Host, voter, p2p.ProtocolMirror, messageBytesMax, req, &response{}) == nil
}

// signVoucher signs a voucher. Other regions need vouchers to trust a snapshot after the federation's keys have
// changed. It fails unless this region has verified that state under the keys in the requested version of the
// federation document, or under the keys directly before them. The voucher's basis says which.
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
		// documents only from the ledgers that it is trying to verify.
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

// voucherBasis labels a voucher with the federation's keys under which it verified that state. That happened under
// verifiedVersion of the federation document, and the active keys date from version keysSince. The result is the active
// keys, or those directly before them. For any earlier keys, it returns errUnknownState.
func voucherBasis(own *fsm.View, verifiedVersion, keysSince int64) (certificate.Basis, error) {
	if verifiedVersion >= keysSince {
		return certificate.ActiveKeys, nil
	}

	previous, err := own.Documents().ByVersion(keysSince - 1)
	if err != nil {
		return "", err
	}

	// Retired keys may leak, and deceive the up to f honest regions that learn of a change late (f is the number of
	// tolerated faults). The verifier allows for one such change. Over several, different regions could be deceived
	// each time, enough for any threshold; see "Imported states" in docs/spec/safety.md.
	if verifiedVersion < previous.KeysSince() {
		return "", errUnknownState
	}
	return certificate.PreviousKeys, nil
}

// verifiedVersion returns the latest version of the federation document under whose keys this region has verified the
// state of the checkpoint point, or 0 if it has not. It consults the region's own state, and then its mirror.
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

	// A mirror counts if it has computed the same checkpoint. One that cannot be read adds nothing, so its errors are
	// ignored.
	fromMirror := func(mirror *fsm.View) error {
		verifications, err := mirror.Verifications()
		if err == nil && hasCheckpoint(mirror, point) {
			version = max(version, verifications.VersionAt(point.Size))
		}
		return err
	}
	_ = s.Read(point.Region(), fromMirror)

	// When a recovered region rejoins with new keys (a readmission), all others set their mirrors of it aside at once.
	// Only those old mirrors then know its state.
	if version == 0 && readmitted {
		_ = s.ReadAside(ctx, point.Region(), fromMirror)
	}
	return version, nil
}

// verifiedVersionInOwnState returns the version of the federation document under whose keys this region has verified
// the state of the checkpoint point, according to own, the region's state, or 0. Its own checkpoints, and states that
// its operators have confirmed by hand, depend on no keys and count under any version. A checkpoint that it has voted
// for (cosigned) counts under the version that it names.
func (s *Service) verifiedVersionInOwnState(own *fsm.View, point *checkpoint.Checkpoint) (version int64, err error) {
	origin := point.Region()
	if origin == s.Region && hasCheckpoint(own, point) {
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

	// The lock on a region has the latest checkpoints of that region that this one has voted for.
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

// isJustReadmitted reports whether the named region has rejoined the federation after a recovery, with new keys and a
// prefix of its old ledger (Keeps), and this region has cosigned none of its checkpoints since. Only then may a peer's
// query make this node open the old copies of that ledger that it has set aside.
func isJustReadmitted(own *fsm.View, name string) (bool, error) {
	doc, err1 := own.Document()
	lock, err2 := own.Attestation().Lock(name)
	if err := errors.Join(err1, err2); err != nil {
		return false, err
	}

	origin, isListed := doc.Region(name)
	return isListed && origin.Keeps.Entries > 0 && len(lock.Votes) == 0, nil
}

// hasCheckpoint reports whether the ledger in v has a checkpoint that equals point. A read error counts as false.
func hasCheckpoint(v *fsm.View, point *checkpoint.Checkpoint) bool {
	// Find the first checkpoint of at least that size. If there is none, number is the count of checkpoints.
	number, err := v.CheckpointCovering(point.Size)
	if err != nil || number == v.CheckpointCount() {
		return false
	}

	unsigned, err := v.CheckpointAt(number)
	return err == nil && *unsigned.Checkpoint() == *point
}
