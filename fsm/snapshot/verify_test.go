package snapshot

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/test/kit/check"
)

// Each forged file has a correct checksum.
func TestVerifyState_RejectsForgedFrames(t *testing.T) {
	o := newOriginWithHistory(t)
	verify := func(frames []frame) error {
		file := bytes.NewReader(encodeFrames(t, frames))
		return VerifyState(t.Context(), certificate.NewClient(o.cfg.Own), newStore(), file, o.ledgerView().Entry)
	}
	honest := decodeFrames(t, o.snapshotFile())
	check.NoError(t, verify(honest))

	for i, f := range honest {
		changed := slices.Clone(honest)
		changed[i].value = bytes.Clone(f.value)
		changed[i].value[len(f.value)/2] ^= 1
		for how, frames := range map[string][]frame{"changed": changed, "missing": slices.Delete(slices.Clone(honest), i, i+1)} {
			if err := verify(frames); !errors.Is(err, ErrInvalid) {
				t.Errorf("frame %c %q is %s: got %v, want ErrInvalid", f.kind, f.key, how, err)
			}
		}
	}

	// The header ends with the horizon.
	header := bytes.Clone(honest[0].key)
	clear(header[len(header)-8:])
	honest[0].key = header
	check.ErrorIs(t, verify(honest), ErrInvalid)
}

func TestDir_RemovesOnlyInvalidSnapshots(t *testing.T) {
	o := newOrigin(t)
	for name, c := range map[string]struct {
		flipAt  int // 0 is in the header, without which a file is not even listed
		verdict error
		want    error
	}{
		"intact":         {-1, nil, nil},
		"damaged header": {0, nil, ErrInvalid},
		"forged":         {-1, ErrInvalid, ErrInvalid},
		"not verifiable": {-1, io.ErrClosedPipe, io.ErrClosedPipe},
	} {
		path := filepath.Join(o.dir.path, fileName(o.certify()[0].Size))
		if c.flipAt >= 0 {
			data := check.Must(os.ReadFile(path))
			data[c.flipAt] ^= 1
			check.NoError(t, os.WriteFile(path, data, 0o600))
		}

		err := o.dir.RemoveInvalid(func(Info, io.Reader) error { return c.verdict })
		_, missing := os.Stat(path)
		if !errors.Is(err, c.want) || (missing != nil) != errors.Is(c.want, ErrInvalid) {
			t.Errorf("%s: got %v, and the file %v; want %v, and only an invalid file removed", name, err, missing, c.want)
		}
	}
}
