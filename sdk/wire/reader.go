package wire

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/pci"
)

const (
	// ReaderTokenLongest is the longest time until a reader token expires.
	ReaderTokenLongest = 7 * 24 * time.Hour
	// ReaderTokenBytesMax is the largest size of a reader token.
	ReaderTokenBytesMax = 256
	readerDomain        = "bizra-reader-v1"
)

// ErrReaderToken indicates an invalid reader token.
var ErrReaderToken = errors.New("not a valid reader token")

func readerMessage(origin string, expiresUnix int64) []byte {
	return fmt.Appendf(nil, "%s\n%s\n%d\n", readerDomain, origin, expiresUnix)
}

// ReaderToken returns a token with which the holder of a reader key can read a region's entries until it expires.
// The node must list the key. With an agent's key, the token gets the bundles of that agent's entries.
// Send the token as Authorization: Bearer TOKEN. Anybody who has it can use it.
//
// origin is the origin line, <federation>/<region>. The expiry is rounded down to seconds.
func ReaderToken(key pci.Signer, origin string, expires time.Time) (string, error) {
	signature, err := key.Sign(readerMessage(origin, expires.Unix()))
	if err != nil {
		return "", fmt.Errorf("sign a reader token: %w", err)
	}
	return readerText(key.Public(), expires.Unix(), signature), nil
}

func readerText(public [32]byte, expiresUnix int64, sig [64]byte) string {
	return fmt.Sprintf("%x.%d.%x", public, expiresUnix, sig)
}

// CheckReaderToken checks the signature, the origin line and the expiry of a token, and returns the key that signed it.
// The caller must check that this key may read. The error matches [ErrReaderToken].
func CheckReaderToken(token, origin string, now time.Time) (key [32]byte, err error) {
	parts := strings.Split(token, ".")
	if len(token) > ReaderTokenBytesMax || len(parts) != 3 {
		return key, fmt.Errorf("%w: it must be KEY.EXPIRY.SIGNATURE", ErrReaderToken)
	}

	var public [32]byte
	var sig [ed25519.SignatureSize]byte
	expires, err := strconv.ParseInt(parts[1], 10, 64)
	parsed := err == nil && pci.DecodeHex(public[:], parts[0]) && pci.DecodeHex(sig[:], parts[2])
	if !parsed || token != readerText(public, expires, sig) {
		return key, fmt.Errorf("%w: it must be KEY.EXPIRY.SIGNATURE, key and signature in hexadecimal, "+
			"expiry in seconds since 1970", ErrReaderToken)
	}
	if !ed25519.Verify(public[:], readerMessage(origin, expires), sig[:]) {
		return key, fmt.Errorf("%w: its signature is not valid for %s", ErrReaderToken, origin)
	}

	switch left := time.Unix(expires, 0).Sub(now); {
	case left <= 0:
		return key, fmt.Errorf("%w: it expired at %s", ErrReaderToken, time.Unix(expires, 0).UTC().Format(time.RFC3339))
	case left > ReaderTokenLongest:
		return key, fmt.Errorf("%w: it expires in more than %v", ErrReaderToken, ReaderTokenLongest)
	}

	return public, nil
}
