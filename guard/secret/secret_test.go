package secret_test

import (
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/guard/secret"
)

// The credentials here are invented. They are split so that repository scanners do not report them.
const randomChars = "nVjh9XxeUpEHicLzXKhcCtEz7QbLw3"

func TestFind(t *testing.T) {
	for text, want := range map[string]string{
		"key: " + "sk_live_" + randomChars:                                   "Stripe key",
		"STRIPE=" + "sk_live_" + randomChars:                                 "Stripe key",
		"a=" + "ghp_" + randomChars + "kf83mQz1Rt":                           "GitHub token",
		"-----BEGIN RSA PRIVATE " + "KEY-----\n" + randomChars + randomChars: "private key",
		"postgres://shop:" + "mn395WXvYpho4fE6FT@db.acme-prod.com/shop":      "password",
		"123456789:" + "AA" + randomChars + "9k2mQ":                          "Telegram token",
		"aws_secret_access_key = " + randomChars + "x8Q2mZp0Lk":              "secret value",
		"API_KEY=your-api-key-here":                                          "",
		"sk_live_" + strings.Repeat("0", 24):                                 "",
		"sk_live_your_key_goes_here_1234":                                    "",
		"postgres://postgres:postgres@localhost:5432/shop":                   "",
		"const secret = process.env.JWT_SECRET!":                             "",
		"-----BEGIN PRIVATE " + "KEY-----":                                   "",
		`"integrity": "sha512-` + randomChars + randomChars + `"`:            "",
		"the key-value store and the secret_ingredient of Grandmother 42":    "",
	} {
		got := ""
		if found := secret.Find(text); len(found) > 0 {
			got = found[0].Kind
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
		if masked := secret.Mask(text); want != "" && (strings.Contains(masked, randomChars[:12]) || masked == text) {
			t.Errorf("%q was masked as %q", text, masked)
		}
	}
}

func FuzzFind(f *testing.F) {
	f.Add("a:" + "sk_live_" + randomChars + " b://c:" + randomChars + "@d.ef eyJa.eyJb.c -----BEGIN x PRIVATE KEY-----\\n")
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
func TestContains_RandomIDIsNotAWSKey(t *testing.T) {
	const rest = "Q7ZK4M2XW6RT3PJ5"
	if !secret.Contains("ASIA"+rest) || secret.Contains("ASIA"+rest+"HD2VNB") {
		t.Error("only the text of 20 characters is a key")
	}
}

// Proofs carry hashes, keys and signatures in base64. A false match there would refuse an honest proof at every
// attempt.
func TestFind_IgnoresKeyPrefixesInBase64(t *testing.T) {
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

// sampleProof returns a text with the fields of a hook's proof. Its digests depend on n.
func sampleProof(agent string, n int) string {
	digest := sha256.Sum256(fmt.Append(nil, n))
	signature := sha512.Sum512(digest[:])

	return fmt.Sprintf(`{"version":"1.0.0","nonce":"%[2]x","timestamp":"2026-01-02T03:04:05.000Z",`+
		`"sender":{"agent_type":"PAT","agent_id":%[1]q,"public_key":"%[2]x"},`+
		`"payload":{"action":"session.transition","policy_hash":"%[2]x","data":{"session_id":"%[1]s:%.16[2]x",`+
		`"to":"computing","task":"A tool call of an agent, as its CLI reported it.","parents":[%[1]q,"%[2]x"],`+
		`"effects":[{"does":"read","what":"files","where":"project"}],"input":{"tool":"Bash","digest":"%[2]x"},`+
		`"meta":{%[1]q:"%.20[2]x","%[1]s_public_key":"%[2]x","cli":%[1]q,"permission_mode":"default","root":%[4]q}}},`+
		`"signature":{"algorithm":"ed25519","value":"%[3]x"}}`,
		agent, digest, signature, base64.StdEncoding.EncodeToString(signature[:]))
}

func TestFind_IgnoresDigestsAndIDsInProofs(t *testing.T) {
	for agent := range strings.FieldsSeq("claude-code sentry discord datadog sourcegraph linear dropbox xray netlify") {
		for n := range 500 {
			text := sampleProof(agent, n)
			if found := secret.Find(text); len(found) > 0 {
				t.Fatalf("found %+v in %s", found, text)
			}
		}
	}
}

func BenchmarkFindInProof(b *testing.B) {
	text := sampleProof("workstation.claude-code", 1)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		secret.Find(text)
	}
}

// BenchmarkFindInKeywords measures texts that are made to start as many regular expressions as they can.
func BenchmarkFindInKeywords(b *testing.B) {
	units := []string{"twitter=twitter_", ".ABSK/ABSK", "sk-", "q~_mmk.atlasv1.test_tfp_nrak.airtable.facebook"}
	for _, unit := range units {
		b.Run(unit, func(b *testing.B) {
			text := strings.Repeat(unit, 64<<10/len(unit))
			b.SetBytes(int64(len(text)))
			for b.Loop() {
				secret.Find(text)
			}
		})
	}
}
