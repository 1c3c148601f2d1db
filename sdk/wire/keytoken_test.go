package wire_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestKeyToken(t *testing.T) {
	key := pci.NewKeyFromSeed([32]byte{7})
	now := time.Unix(1_772_452_800, 0)
	sign := func(key *pci.PrivateKey, expires time.Time) string {
		token, err := wire.KeyToken(key, "demo/eu", expires)
		if err != nil {
			t.Fatal(err)
		}
		return token
	}

	token := sign(key, now.Add(time.Hour))
	signer, err := wire.CheckKeyToken(token, "demo/eu", now)
	check.NoError(t, err)
	check.Equal(t, signer, key.Public())
	if len(token) > wire.KeyTokenBytesMax {
		t.Fatalf("the token has %d bytes, want at most %d", len(token), wire.KeyTokenBytesMax)
	}

	other := sign(pci.NewKeyFromSeed([32]byte{8}), now.Add(time.Hour))
	parts, others := strings.Split(token, "."), strings.Split(other, ".")
	for name, tt := range map[string]struct {
		token, origin string
		now           time.Time
		ok            bool
	}{
		"a second before it expires": {token, "demo/eu", now.Add(time.Hour - time.Second), true},
		"as it expires":              {token, "demo/eu", now.Add(time.Hour), false},
		"the longest":                {sign(key, now.Add(wire.KeyTokenLifetimeMax)), "demo/eu", now, true},
		"a second longer":            {sign(key, now.Add(wire.KeyTokenLifetimeMax+time.Second)), "demo/eu", now, false},
		"never expiring":             {sign(key, time.Unix(1<<62, 0)), "demo/eu", now, false},
		"for another region":         {token, "demo/us", now, false},
		"another's signature":        {parts[0] + "." + parts[1] + "." + others[2], "demo/eu", now, false},
		"another's key":              {others[0] + "." + parts[1] + "." + parts[2], "demo/eu", now, false},
		"another expiry":             {parts[0] + ".1772456401." + parts[2], "demo/eu", now, false},
		"capitals":                   {strings.ToUpper(token), "demo/eu", now, false},
		"a sign before the expiry":   {parts[0] + ".+" + parts[1] + "." + parts[2], "demo/eu", now, false},
		"two parts":                  {parts[0] + "." + parts[1], "demo/eu", now, false},
		"four parts":                 {token + ".", "demo/eu", now, false},
		"a short key":                {parts[0][2:] + "." + parts[1] + "." + parts[2], "demo/eu", now, false},
		"no number":                  {parts[0] + ".soon." + parts[2], "demo/eu", now, false},
		"nothing":                    {"", "demo/eu", now, false},
		"too long":                   {strings.Repeat("0", wire.KeyTokenBytesMax+1), "demo/eu", now, false},
	} {
		want := wire.ErrKeyToken
		if tt.ok {
			want = nil
		}
		if _, err := wire.CheckKeyToken(tt.token, tt.origin, tt.now); !errors.Is(err, want) {
			t.Errorf("%s: got the error %v, want %v", name, err, want)
		}
	}
}

// TestKeyToken_AcceptsOpenSSLSignature checks a token that was made with OpenSSL, as docs/reference/http.md describes.
func TestKeyToken_AcceptsOpenSSLSignature(t *testing.T) {
	const key, expiry = "974f1424bfe97e12fe2803c2d699c7803d47d22ee7f13ceb830cb50ecfb1ee87", 1795566632
	token := fmt.Sprintf("%s.%d.%s", key, expiry, "02ab1d9019b4cd308ad70817f456b146b76dde2efe8b739361ff097c588ff50e"+
		"cfa0a3c0b142f62270a0acf2a2bacd0a8c4c1688cff55a19a42a1a203d611f0a")
	got, err := wire.CheckKeyToken(token, "demo/eu", time.Unix(expiry-3600, 0))
	check.NoError(t, err)
	check.Equal(t, fmt.Sprintf("%x", got), key)
}

func FuzzKeyToken(f *testing.F) {
	now := time.Unix(1_772_452_800, 0)
	token, err := wire.KeyToken(pci.NewKeyFromSeed([32]byte{7}), "demo/eu", now.Add(time.Hour))
	if err != nil {
		f.Fatal(err)
	}

	f.Add(token)
	f.Add("00.1.00")
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := wire.CheckKeyToken(text, "demo/eu", now); err == nil && text != token {
			t.Fatalf("accepted %q, which nobody signed", text)
		}
	})
}
