package settings

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
)

// By default, a proof has only a digest of a text: its HMAC-SHA-256. Each digest has its own salt, so that nobody can
// find the text by trying likely ones. The salt is derived from the home's secret and a random reference, which is in
// the proof. So the owner can compute every salt, and revealing one salt opens only one digest.

const (
	secretBytes = 32
	refBytes    = 16
	saltDomain  = "bizra-hook-salt-v1:"
)

// OpenedDigest is a digest with its salt. With the text, anybody can check it.
type OpenedDigest struct {
	wire.SaltedDigest
	Salt string `json:"salt"` // 64 hexadecimal digits
}

// ErrDigest indicates a text with another digest than the recorded one.
var ErrDigest = errors.New("the digest does not match the text")

func readSecret(path string) ([]byte, error) {
	text, err := homefile.ReadOwn(path)
	if err != nil {
		return nil, fmt.Errorf("failed to read the digest secret: %w", err)
	}
	if len(text) < 2*secretBytes {
		return nil, fmt.Errorf("digest secret %s is corrupt: must be %d hexadecimal digits",
			path, 2*secretBytes)
	}

	secret, err := hex.DecodeString(string(text[:2*secretBytes]))
	if err != nil {
		return nil, fmt.Errorf("digest secret %s is corrupt: %w", path, err)
	}

	// With another secret, every project would lose its memories, and every call would seem to be changed.
	if lines := bytes.Fields(text); len(lines) > 1 && !bytes.Equal(lines[1], checksumOfSecret(secret)) {
		return nil, fmt.Errorf("digest secret %s is corrupt; rename it first", path)
	}
	return secret, nil
}

// encodeSecret returns the content of [FileSecret]: the secret and its checksum, each on a line.
func encodeSecret(secret []byte) []byte {
	return fmt.Appendf(nil, "%x\n%s\n", secret, checksumOfSecret(secret))
}

func checksumOfSecret(secret []byte) []byte {
	return fmt.Appendf(nil, "%08x", crc32.ChecksumIEEE(secret))
}

// addChecksumToSecret converts a [FileSecret] of bizra 0.1.0, which has only the first line.
func addChecksumToSecret(path string) error {
	text, _ := homefile.ReadOwn(path) // Open reports errors
	secret, err := hex.DecodeString(string(bytes.TrimSpace(text)))
	if err != nil || len(secret) != secretBytes {
		return nil //nolint:nilerr // it has a checksum, or Open reports that it is corrupt
	}
	return homefile.WriteDurably(path, encodeSecret(secret))
}

func mac(key, data []byte) []byte {
	m := hmac.New(sha256.New, key)
	m.Write(data)
	return m.Sum(nil)
}

// SaltedDigest returns the digest of a text with a new salt.
func (s *Settings) SaltedDigest(text []byte) wire.SaltedDigest {
	return s.computeDigest(randomHex(refBytes), text).SaltedDigest
}

// computeDigest returns the digest of a text, with the salt that is derived from ref.
func (s *Settings) computeDigest(ref string, text []byte) *OpenedDigest {
	if v, err := pci.Parse(text, pci.Limits{BytesMax: redact.InputBytesMax}); err == nil {
		text = v.AppendCanonical(nil) // white space must not change the digest
	}
	salt := mac(s.secret, []byte(saltDomain+ref))
	digest := wire.SaltedDigest{Digest: hex.EncodeToString(mac(salt, text)), Ref: ref}
	return &OpenedDigest{digest, hex.EncodeToString(salt)}
}

// OpenDigest computes the digest of a text and returns it with its salt. If digest is not "" and differs, the error
// matches [ErrDigest].
func (s *Settings) OpenDigest(ref, digest string, text []byte) (*OpenedDigest, error) {
	if raw, err := hex.DecodeString(ref); err != nil || len(raw) != refBytes {
		return nil, fmt.Errorf("invalid reference %.80q: copy the %d hexadecimal digits next to the "+
			"digest in the proof", ref, 2*refBytes)
	}
	o := s.computeDigest(ref, text)
	if digest != "" && subtle.ConstantTimeCompare([]byte(digest), []byte(o.Digest)) != 1 {
		return nil, fmt.Errorf("%w: got digest %s, want %.64s", ErrDigest, o.Digest, digest)
	}
	return o, nil
}

func randomHex(size int) string { return hex.EncodeToString(randomBytes(size)) }

func randomBytes(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // it never fails
	return b
}
