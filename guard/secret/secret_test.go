package secret_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/secret"
)

// The credentials here are invented. They are split so that repository scanners do not report them.
const random = "nVjh9XxeUpEHicLzXKhcCtEz7QbLw3"

func TestFind(t *testing.T) {
	for text, want := range map[string]string{
		"key: " + "sk_live_" + random:                                     "Stripe key",
		"STRIPE=" + "sk_live_" + random:                                   "Stripe key",
		"a=" + "ghp_" + random + "kf83mQz1Rt":                             "GitHub token",
		"-----BEGIN RSA PRIVATE " + "KEY-----\n" + random + random:        "private key",
		"postgres://shop:" + "mn395WXvYpho4fE6FT@db.acme-prod.com/shop":   "password",
		"123456789:" + "AA" + random + "9k2mQ":                            "Telegram token",
		"aws_secret_access_key = " + random + "x8Q2mZp0Lk":                "secret value",
		"API_KEY=your-api-key-here":                                       "",
		"sk_live_" + strings.Repeat("0", 24):                              "",
		"sk_live_your_key_goes_here_1234":                                 "",
		"postgres://postgres:postgres@localhost:5432/shop":                "",
		"const secret = process.env.JWT_SECRET!":                          "",
		"-----BEGIN PRIVATE " + "KEY-----":                                "",
		`"integrity": "sha512-` + random + random + `"`:                   "",
		"the key-value store and the secret_ingredient of Grandmother 42": "",
	} {
		got := ""
		if found := secret.Find(text); len(found) > 0 {
			got = found[0].Kind
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
		if masked := secret.Mask(text); want != "" && (strings.Contains(masked, random[:12]) || masked == text) {
			t.Errorf("%q was masked as %q", text, masked)
		}
	}
}

func TestPersonal(t *testing.T) {
	for text, want := range map[string]bool{
		"card 4242 4242 4242 4242":              false, // the sample of a payment service
		"credit card 5425 2334 3010 9903":       true,
		"order 5425233430109903":                false, // nothing says that it is a card
		"IBAN DE89370400440532013000":           false, // the standard's own sample
		"IBAN DE89 7015 0000 1004 2133 77":      true,
		"ssn 412-53-7781":                       true,
		"phone 412-53-7781":                     false,
		"CPF 529.982.247-25":                    true,
		"CPF 529.982.247-26":                    false,
		"version 1.2.3, released on 2026-12-20": false,
	} {
		if got := secret.HasPersonalID(text); got != want {
			t.Errorf("%q: got %v", text, got)
		}
	}
}

func TestPaddingHidesNoPersonalID(t *testing.T) {
	for padding, id := range map[string]string{
		"card 4242 4242 4242 4242, ":    "5425 2334 3010 9903",
		"IBAN DE89370400440532013000, ": "DE89 7015 0000 1004 2133 77",
		"ssn 000-00-0000, ":             "412-53-7781",
		"CPF 529.982.247-26, ":          "529.982.247-25",
	} {
		if !secret.HasPersonalID(strings.Repeat(padding, 1000) + id) {
			t.Errorf("%s is not found after 1,000 times %q", id, padding)
		}
	}
}

func FuzzFind(f *testing.F) {
	f.Add("a:" + "sk_live_" + random + " b://c:" + random + "@d.ef eyJa.eyJb.c -----BEGIN x PRIVATE KEY-----\\n")
	f.Fuzz(func(t *testing.T, text string) {
		at := 0
		for _, m := range secret.Find(text) {
			if m.Start < at || m.End <= m.Start || m.End > len(text) {
				t.Fatalf("%q: match %+v after %d", text, m, at)
			}
			at = m.End
		}

		secret.Mask(text)
		secret.MaskValue(map[string]any{text: text, "password": text})
		secret.HasPersonalID(text)
		secret.IsConfidential(text)
	})
}

func BenchmarkFind(b *testing.B) {
	text := strings.Repeat("const total = items.reduce((sum, item) => sum + item.price, 0) // https://example.com/a\n", 120)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		secret.Find(text)
	}
}

// A region refuses a proof with a credential. One in 500,000 ids from crypto/rand.Text begins like an AWS key.
func TestARandomIDIsNoAWSKey(t *testing.T) {
	const rest = "Q7ZK4M2XW6RT3PJ5"
	if !secret.Contains("ASIA"+rest) || secret.Contains("ASIA"+rest+"HD2VNB") {
		t.Error("only the text of 20 characters is a key")
	}
}

// Proofs carry hashes, keys and signatures in base64. A false match there would refuse an honest proof at every
// attempt.
func TestBase64IsNoIssuedKey(t *testing.T) {
	const rest = "9f3c71be04d2a6589f3c71be04d2a658+Qm7/ZpL="
	for _, prefix := range strings.Fields("SK AKIA ASIA AIza dapi EAAA EAAC EAAG patA patB patC") {
		for _, before := range []string{`"`, " ", "Zp+", "Zp/"} {
			for _, text := range []string{
				before + prefix + rest + `"`, before + prefix + "Q7ZK3M9XW2PL5RT8+" + rest + "=",
			} {
				if found := secret.Find(text); len(found) > 0 {
					t.Errorf("Find(%q) = %+v, want nothing in base64", text, found)
				}
			}
		}
	}

	for text, want := range map[string]bool{
		"SK" + rest[:32]:                    true,
		"key=SK" + rest[:32] + " a=b":       true,
		"SKq7ZK3m9XW2pL5RT8vN4bH6jD1cF0gYs": false,
	} {
		if secret.Contains(text) != want {
			t.Errorf("%s: want %v", text, want)
		}
	}
}
