package settings

import (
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
