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
	// KeyTokenLifetimeMax is the longest time until a key token expires.
	KeyTokenLifetimeMax = 7 * 24 * time.Hour
	// KeyTokenBytesMax is the largest size of a key token.
	KeyTokenBytesMax = 256
	keyTokenDomain   = "bizra-reader-v1" //nolint:gosec // no secret
)

// ErrKeyToken indicates an invalid key token.
var ErrKeyToken = errors.New("not a valid key token")

// ErrKeyTokenTime indicates a key token of which only the expiry is wrong. It matches [ErrKeyToken].
var ErrKeyTokenTime = fmt.Errorf("%w at this time", ErrKeyToken)

func keyTokenMessage(origin string, expiresUnix int64) []byte {
	return fmt.Appendf(nil, "%s\n%s\n%d\n", keyTokenDomain, origin, expiresUnix)
}

// KeyToken returns a token that proves a key to a region until it expires. It gives no role. With an agent's key, it
// gets that agent's bundles, memories and spending.
// Send the token as Authorization: Bearer TOKEN. Anybody who has it can use it.
//
// origin is the origin line, <federation>/<region>. The expiry is rounded down to seconds.
func KeyToken(key pci.Signer, origin string, expires time.Time) (string, error) {
	signature, err := key.Sign(keyTokenMessage(origin, expires.Unix()))
	if err != nil {
		return "", fmt.Errorf("sign a key token: %w", err)
	}
	return keyTokenText(key.Public(), expires.Unix(), signature), nil
}

func keyTokenText(public [32]byte, expiresUnix int64, sig [64]byte) string {
	return fmt.Sprintf("%x.%d.%x", public, expiresUnix, sig)
}

// CheckKeyToken checks the signature, the origin line and the expiry of a token, and returns the key that signed it.
// The caller must check what this key may see. The error matches [ErrKeyToken].
func CheckKeyToken(token, origin string, now time.Time) (key [32]byte, err error) {
	parts := strings.Split(token, ".")
	if len(token) > KeyTokenBytesMax || len(parts) != 3 {
		return key, fmt.Errorf("%w: it must be KEY.EXPIRY.SIGNATURE", ErrKeyToken)
	}

	var public [32]byte
	var sig [ed25519.SignatureSize]byte
	expires, err := strconv.ParseInt(parts[1], 10, 64)
	parsed := err == nil && pci.DecodeHex(public[:], parts[0]) && pci.DecodeHex(sig[:], parts[2])
	if !parsed || token != keyTokenText(public, expires, sig) {
		return key, fmt.Errorf("%w: it must be KEY.EXPIRY.SIGNATURE, key and signature in hexadecimal, "+
			"expiry in seconds since 1970", ErrKeyToken)
	}
	if !ed25519.Verify(public[:], keyTokenMessage(origin, expires), sig[:]) {
		return key, fmt.Errorf("%w: its signature is not valid for %s", ErrKeyToken, origin)
	}

	switch left := time.Unix(expires, 0).Sub(now); {
	case left <= 0:
		return key, fmt.Errorf("%w: it expired at %s", ErrKeyTokenTime,
			time.Unix(expires, 0).UTC().Format(time.RFC3339))
	case left > KeyTokenLifetimeMax:
		return key, fmt.Errorf("%w: it expires in more than %v", ErrKeyTokenTime, KeyTokenLifetimeMax)
	}

	return public, nil
}
