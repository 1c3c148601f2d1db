package auth

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"

	"github.com/bizra/bizra/pci"
)

// Purposes of encrypted cookie values. A value is not valid for another purpose.
const (
	purposeSession = "bizra session v1" // a user who has signed in at the provider
	purposeToken   = "bizra token v1"   //nolint:gosec // not a credential, but the purpose of one
	purposeLogin   = "bizra login v1"   // a login that waits for the provider
)

// lifetimeOf returns the longest time for which an encrypted cookie value is valid.
func lifetimeOf(purpose string) time.Duration {
	if purpose == purposeToken {
		return tokenRemember
	}
	return personRemember
}

// cookieCipher encrypts and authenticates values that a browser can store, but neither read nor change.
type cookieCipher struct{ key []byte }

// cookieCipher returns the provider's cipher. Without a provider, cookies are valid only in this process.
func (c *SSO) cookieCipher() cookieCipher {
	if c.provider != nil {
		return c.provider.cookies
	}
	c.ownKeyOnce.Do(func() { c.ownKey = []byte(rand.Text()) })
	return cookieCipher{c.ownKey}
}

type cookiePayload struct {
	Expires int64           `json:"e"` // in seconds since 1970
	Value   json.RawMessage `json:"v"`
}

func (s cookieCipher) aead() cipher.AEAD {
	key := sha256.Sum256(s.key)
	block, _ := aes.NewCipher(key[:])              // fails only for a key of another size
	aead, _ := cipher.NewGCMWithRandomNonce(block) // fails only for another cipher
	return aead
}

func (s cookieCipher) encrypt(purpose string, v any, valid time.Duration) (string, error) {
	value, err := json.Marshal(v)
	if err == nil {
		value, err = json.Marshal(cookiePayload{time.Now().Add(valid).Unix(), value})
	}
	if err != nil {
		return "", fmt.Errorf("write cookie: %w", err)
	}

	encrypted := s.aead().Seal(nil, nil, value, []byte(purpose)) //nolint:gosec // this AEAD chooses a random nonce
	return base64.StdEncoding.EncodeToString(encrypted), nil
}

func (s cookieCipher) decrypt(purpose, text string, into any) error {
	encrypted, _ := pci.DecodeBase64(text)
	value, err := s.aead().Open(nil, nil, encrypted, []byte(purpose))
	if err != nil {
		return ErrUnknown
	}

	var in cookiePayload
	err = json.Unmarshal(value, &in)
	expired := time.Now().Unix() >= in.Expires
	lastsTooLong := in.Expires > time.Now().Add(lifetimeOf(purpose)+clocksDiffer).Unix()
	if err != nil || expired || lastsTooLong {
		return ErrUnknown
	}
	return json.Unmarshal(in.Value, into)
}
