package settings

import (
	"os"
	"slices"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestOpenDigest_RejectsDigestOfAnotherSecret(t *testing.T) {
	own, other := check.Must(Open(t.TempDir())), check.Must(Open(t.TempDir()))
	text := []byte("make test")
	digest := own.SaltedDigest(text)
	check.Must(own.OpenDigest(digest.Ref, digest.Digest, text))

	_, err := other.OpenDigest(digest.Ref, digest.Digest, text)
	check.ErrorIs(t, err, ErrDigest)
}

func TestReadSecret_RefusesFlippedBit(t *testing.T) {
	home := newUnsignedHome(t)
	path := home.Path(FileSecret)
	withChecksum := check.Must(os.ReadFile(path))

	// A repair adds the checksum to a secret of 0.1.0.
	check.NoError(t, os.Truncate(path, 2*secretBytes+1))
	check.Equal(t, check.Must(readSecret(path)), home.secret)
	check.Must(Repair(home.Dir))
	check.Equal(t, check.Must(os.ReadFile(path)), withChecksum)

	for bit := range 8 * len(withChecksum) {
		flipped := slices.Clone(withChecksum)
		flipped[bit/8] ^= 1 << (bit % 8)
		check.NoError(t, os.WriteFile(path, flipped, 0o600))
		if secret, err := readSecret(path); err == nil && !slices.Equal(secret, home.secret) {
			t.Errorf("%q passes as another secret", flipped)
		}
	}
}
