package secret

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"

	"github.com/bizra/bizra/test/kit/check"
)

func TestInJSON_FindsSecretsInEveryFileFormat(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	rsaKey := check.Must(rsa.GenerateKey(rand.Reader, 2048))
	curveKey := check.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	_, edwardsKey, _ := ed25519.GenerateKey(nil)
	key := encodePEM("PRIVATE KEY", check.Must(x509.MarshalPKCS8PrivateKey(rsaKey)))
	lines := strings.SplitAfter(key, "\n")
	cipher := "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,9F3C71BE04D2A6589F3C71BE04D2A658\n\n"

	secrets := map[string]string{
		"PKCS 8":         key,
		"PKCS 1":         encodePEM("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)),
		"SEC 1":          encodePEM("EC PRIVATE KEY", check.Must(x509.MarshalECPrivateKey(curveKey))),
		"Ed25519":        encodePEM("PRIVATE KEY", check.Must(x509.MarshalPKCS8PrivateKey(edwardsKey))),
		"OpenSSH":        newSSHKey(),
		"encrypted":      lines[0] + cipher + lines[3] + lines[4],
		"head":           strings.Join(lines[:3], ""),
		"tail":           strings.Join(lines[len(lines)-5:], ""),
		"middle":         strings.Join(lines[12:20], ""),
		"no header":      "KEY=" + strings.ReplaceAll(strings.Join(lines[1:5], ""), "\n", ""),
		"on one line":    strings.ReplaceAll(key, "\n", " "),
		"string lines":   lineFormat(`  "LINE\n" +`)(key),
		"notebook":       string(check.Must(json.MarshalIndent(lines, "", " "))),
		"kubeconfig":     "client-key-data: " + base64.StdEncoding.EncodeToString([]byte(key)),
		"token":          "a\n" + githubToken,
		"letters only":   "a\n" + letterToken,
		"long token":     "sk-" + "proj-" + strings.Repeat(githubToken[4:], 5),
		"in a sentence":  "Use " + signedToken + ".",
		"in a query":     url.QueryEscape("token=" + githubToken),
		"highlighted":    "\x1b[31mghp_\x1b[0m" + githubToken[4:],
		"vendor's name":  `DATADOG_TOKEN = "` + "9f3c71be04d2a6589f3c" + `71be04d2a6589f3c71be"`,
		"split string":   `t = ("` + signedToken[:30] + "\"\n  \"" + signedToken[30:] + `")`,
		"continued line": "T=" + githubToken[:20] + "\\\n" + githubToken[20:],
	}
	template := &x509.Certificate{}
	signed := check.Must(x509.CreateCertificate(rand.Reader, template, template, rsaKey.Public(), rsaKey))
	certificate := encodePEM("CERTIFICATE", signed)
	harmless := map[string]string{
		"a method":          "if !s.ReadUint16LengthPrefixed(&list) {",
		"certificate":       certificate,
		"public key":        encodePEM("RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(&rsaKey.PublicKey)),
		"placeholder":       lines[0] + "...\n" + lines[len(lines)-2] + certificate,
		"a reader of keys":  "header = " + strconv.Quote(lines[0]) + "\nsum = " + lines[3][:43] + "=",
		"a vendor's option": "linkedin: profileLinkedUrl,\nheroku_app_id = 9f3c71be-04d2-a658-9f3c-71be04d2a658",
	}

	// A token in two lines is joined only if nothing follows the first piece, and no long word precedes the second.
	unjoined := map[string][]string{
		"split string":   {"cat -A", "grep --color", "HTML"},
		"continued line": {"cat -A", "grep --color", "HTML", "grep", "grep -A", "blame", "log", "Windows"},
	}

	for form, show := range fileForms {
		for name, file := range secrets {
			shown := show(file)
			found, _ := InJSON([]byte(wrapInJSON(shown)))
			if (len(found) != 1 || !Contains(shown)) && !slices.Contains(unjoined[name], form) {
				t.Errorf("%s, %s: found %d secrets, want 1, in %.200q", name, form, len(found), shown)
			}
		}
		for name, file := range harmless {
			if kind := KindInJSON([]byte(wrapInJSON(show(file)))); kind != "" {
				t.Errorf("%s, %s: found a %s", name, form, kind)
			}
		}

		masked := Mask(show(key))
		for _, line := range lines[1 : len(lines)-2] {
			if strings.Contains(masked, line[4:16]) {
				t.Errorf("%s: the masked key has the line %s", form, line)
			}
		}
	}
}

// A person approves a value. It must be the same in every form, and must not cover another one.
func TestInJSON_ValueIdentifiesCredential(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	file := newSSHKey() + newSSHKey() + signedToken + "\n" + letterToken

	var all strings.Builder
	for _, show := range fileForms {
		fmt.Fprintln(&all, show(file))
	}
	if found, _ := InJSON([]byte(wrapInJSON(all.String()))); len(found) != 4 {
		t.Errorf("found %+v, want two keys and two tokens", found)
	}
}

func TestInJSON_ReportsTooManyMatches(t *testing.T) {
	for count, want := range map[int]bool{hitsMax - 1: true, hitsMax: false} {
		if _, complete := InJSON([]byte(strings.Repeat(signedToken+" ", count))); complete != want {
			t.Errorf("%d tokens: complete is %v", count, complete)
		}
	}
}

func TestContainsExcept_HarmlessValueHidesNoOther(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	key := newSSHKey()
	approved := credentialValuesIn(key + signedToken)
	harmless := func(found Credential) bool { return slices.Contains(approved, found.Value) }
	if ContainsExcept(key+signedToken, harmless) {
		t.Fatal("the harmless values count")
	}

	for name, text := range map[string]string{
		"before a key's footer": strings.Replace(key, "-----END", `password = "dWrTShTdYM4o4t"`+"\n-----END", 1),
		"appended":              signedToken + "-" + githubToken,
		"after many":            strings.Repeat(signedToken+" ", 100) + githubToken,
		"after too many":        strings.Repeat(signedToken+" ", hitsMax) + signedToken + "x",
	} {
		if !ContainsExcept(text, harmless) {
			t.Errorf("%s: the other value passes", name)
		}
	}
}
