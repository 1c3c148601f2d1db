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

// proof returns a text with the fields of a hook's proof. Its digests depend on n.
func proof(agent string, n int) string {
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

func TestDigestsAndIDsInProofsAreNoSecrets(t *testing.T) {
	for agent := range strings.FieldsSeq("claude-code sentry discord datadog sourcegraph linear dropbox xray netlify") {
		for n := range 500 {
			text := proof(agent, n)
			if found := secret.Find(text); len(found) > 0 {
				t.Fatalf("found %+v in %s", found, text)
			}
		}
	}
}

func BenchmarkFindInProof(b *testing.B) {
	text := proof("workstation.claude-code", 1)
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
