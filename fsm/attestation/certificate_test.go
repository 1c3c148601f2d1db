package attestation_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
)

func TestCertify_CoversEarlierCheckpoints(t *testing.T) {
	r := fsmrig.New(t, fsmtest.New(4, 3))
	var checkpoints []*entry.UnsignedCheckpoint
	for i := range 4 {
		checkpoints = append(checkpoints, r.AppendAndSeal(fmt.Sprint("agent", i)))
	}

	r.ApplyAttestation(fsm.EncodeCertify(4, r.SignCheckpoint(checkpoints[3])), attestation.RefusedCheckpoint)
	r.ApplyAttestation(fsm.EncodeCertify(-1, r.SignCheckpoint(checkpoints[0])), attestation.RefusedCheckpoint)
	r.ApplyAttestation(fsm.EncodeCertify(1, r.SignCheckpoint(checkpoints[0])), attestation.RefusedCheckpoint)
	r.ApplyAttestation(fsm.EncodeCertify(1, checkpoints[1].Body()), attestation.RefusedCheckpoint)
	r.ApplyAttestation(fsm.EncodeCertify(1, append(r.SignCheckpoint(checkpoints[1]), make([]byte, checkpoint.CertificateBytesMax)...)), attestation.RefusedCheckpoint)
	if res := r.ApplyAttestation(fsm.EncodeCertify(1, r.SignCheckpoint(checkpoints[1])), ""); res.Repeated || res.Size != checkpoints[1].Size || res.Number != 1 {
		t.Fatalf("certifying seal 1 gave %+v, want a new certificate of %d entries", res, checkpoints[1].Size)
	}

	for _, n := range []int64{0, 1} {
		if !r.ApplyAttestation(fsm.EncodeCertify(n, r.SignCheckpoint(checkpoints[n])), "").Repeated {
			t.Fatalf("seal %d was not covered", n)
		}
	}

	r.ApplyAttestation(fsm.EncodeCertify(3, r.SignCheckpoint(checkpoints[3])), "")
	v := r.View()
	if n, err := v.Attestation().CertifiedCheckpointCount(); err != nil || n != 4 {
		t.Fatalf("certified: %d, %v", n, err)
	}

	for n, want := range []bool{false, true, false, true} {
		if b, err := v.Certificate(int64(n)); (err == nil) != want || want && !bytes.Equal(b, r.SignCheckpoint(checkpoints[n])) {
			t.Errorf("certificate of seal %d: %v", n, err)
		}
	}

	if _, err := v.Certificate(-1); !errors.Is(err, fsm.ErrNotFound) {
		t.Error(err)
	}

	for _, c := range []struct{ index, number int64 }{
		{0, 1},
		{checkpoints[0].Size - 1, 1},
		{checkpoints[1].Size - 1, 1},
		{checkpoints[1].Size, 3},
		{checkpoints[3].Size - 1, 3},
	} {
		if n, b, err := fsmrig.CoveringCertificate(v, c.index); err != nil || n != c.number || !bytes.Equal(b, r.SignCheckpoint(checkpoints[n])) {
			t.Errorf("entry %d is covered by the certificate of seal %d, %v; want %d", c.index, n, err, c.number)
		}
	}

	if _, _, err := fsmrig.CoveringCertificate(v, checkpoints[3].Size); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an entry beyond the last seal: %v", err)
	}

	r.AppendAndSeal("uncovered")
	if _, _, err := fsmrig.CoveringCertificate(r.View(), checkpoints[3].Size); !errors.Is(err, fsm.ErrNotFound) {
		t.Errorf("an entry sealed but not certified: %v", err)
	}
}
