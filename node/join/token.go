package join

import (
	"encoding/hex"
	"errors"
	"strings"

	"github.com/bizra/bizra/pci"
)

const tokenPrefix = "join-"

// FormatToken returns the text of a join token, which is secret.
func FormatToken(token *pci.PrivateKey) string {
	seed := token.Seed()
	return tokenPrefix + hex.EncodeToString(seed[:])
}

// ParseToken parses the result of [FormatToken]. The error does not repeat the text.
func ParseToken(text string) (*pci.PrivateKey, error) {
	var seed [32]byte
	if digits, ok := strings.CutPrefix(text, tokenPrefix); !ok || !pci.DecodeHex(seed[:], digits) {
		return nil, errors.New("a token is " + tokenPrefix + " and 64 hexadecimal digits: " +
			"copy the whole line that `bizra federation invite` printed")
	}
	return pci.NewKeyFromSeed(seed), nil
}
