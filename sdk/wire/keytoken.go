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
	// KeyTokenLifetimeMax is the maximum lifetime of a key token.
	KeyTokenLifetimeMax = 7 * 24 * time.Hour
	// KeyTokenBytesMax is the maximum size of a key token in bytes.
	KeyTokenBytesMax = 256
	keyTokenDomain   = "bizra-reader-v1" //nolint:gosec // no secret
)

// ErrKeyToken indicates an invalid key token.
var ErrKeyToken = errors.New("invalid key token")

// ErrKeyTokenTime indicates a key token that is valid except for its expiration time. It wraps [ErrKeyToken].
var ErrKeyTokenTime = fmt.Errorf("%w at this time", ErrKeyToken)

func keyTokenMessage(origin string, expiresUnix int64) []byte {
	return fmt.Appendf(nil, "%s\n%s\n%d\n", keyTokenDomain, origin, expiresUnix)
}

// KeyToken returns a token that proves possession of key to a region until it expires. The token grants no role. With
// an agent's key, it grants access to that agent's bundles, memories, and spending. Send it as
// "Authorization: Bearer TOKEN". Anyone who has the token can use it.
//
// The origin has the form <federation>/<region>. The expiration time is truncated to whole seconds.
func KeyToken(key pci.Signer, origin string, expires time.Time) (string, error) {
	signature, err := key.Sign(keyTokenMessage(origin, expires.Unix()))
	if err != nil {
		return "", fmt.Errorf("sign key token: %w", err)
	}
	return formatKeyToken(key.Public(), expires.Unix(), signature), nil
}

func formatKeyToken(public [32]byte, expiresUnix int64, sig [64]byte) string {
	return fmt.Sprintf("%x.%d.%x", public, expiresUnix, sig)
}

// CheckKeyToken verifies a token's signature, origin line, and expiration time, and returns the key that signed it. The
// caller is responsible for authorization. Any error matches [ErrKeyToken].
func CheckKeyToken(token, origin string, now time.Time) (key [32]byte, err error) {
	parts := strings.Split(token, ".")
	if len(token) > KeyTokenBytesMax || len(parts) != 3 {
		return key, fmt.Errorf("%w: must be KEY.EXPIRY.SIGNATURE", ErrKeyToken)
	}

	var public [32]byte
	var sig [ed25519.SignatureSize]byte
	expires, err := strconv.ParseInt(parts[1], 10, 64)
	parsed := err == nil && pci.DecodeHex(public[:], parts[0]) && pci.DecodeHex(sig[:], parts[2])
	if !parsed || token != formatKeyToken(public, expires, sig) {
		return key, fmt.Errorf("%w: must be KEY.EXPIRY.SIGNATURE, with the key and signature in hex and the "+
			"expiry in Unix seconds", ErrKeyToken)
	}
	if !ed25519.Verify(public[:], keyTokenMessage(origin, expires), sig[:]) {
		return key, fmt.Errorf("%w: signature is not valid for %s", ErrKeyToken, origin)
	}

	switch remaining := time.Unix(expires, 0).Sub(now); {
	case remaining <= 0:
		return key, fmt.Errorf("%w: expired at %s", ErrKeyTokenTime,
			time.Unix(expires, 0).UTC().Format(time.RFC3339))
	case remaining > KeyTokenLifetimeMax:
		return key, fmt.Errorf("%w: expiry is more than %v in the future", ErrKeyTokenTime, KeyTokenLifetimeMax)
	}

	return public, nil
}
