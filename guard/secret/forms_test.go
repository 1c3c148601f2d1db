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
	"encoding/pem"
	"fmt"
	"html"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"

	"golang.org/x/crypto/ssh"

	"github.com/bizra/bizra/test/kit/check"
)

const (
	letterToken = "hf_" + "kRmVqLpZsWdHnBcJfGtYuAeXoQwErTzUiO"
	signedToken = "eyJhbGciOiJIUzI1NiJ9" + ".eyJleHAiOjF9.k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2XoQw8Er3T"
)

func armored(label string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
}

func newSSHKey() string {
	_, key, _ := ed25519.GenerateKey(nil)
	return string(pem.EncodeToMemory(check.Must(ssh.MarshalPrivateKey(key, ""))))
}

// eachLine returns a form that puts each line in place of LINE, and its number in place of NR.
func eachLine(layout string) func(string) string {
	return func(file string) (shown string) {
		for i, line := range strings.Split(file, "\n") {
			shown += strings.NewReplacer("NR", strconv.Itoa(i+1), "LINE", line).Replace(layout) + "\n"
		}
		return shown
	}
}

// fileForms are the ways in which tools show a file.
var fileForms = map[string]func(string) string{
	"cat":          eachLine("LINE"),
	"cat -n":       eachLine("     NR\tLINE"),
	"cat -A":       eachLine("^ILINE^M$"),
	"arrow":        eachLine("    NR→LINE"),
	"bar":          eachLine("0000NR| LINE"),
	"L":            eachLine("LNR: LINE"),
	"grep":         eachLine("/home/ada/Projects/shop/services/payments/settings.py:NR:LINE"),
	"grep -A":      eachLine("/home/ada/Projects/shop/services/payments/deploy-NR-LINE"),
	"grep --color": eachLine("\x1b[32m\x1b[KNR\x1b[m\x1b[K:\x1b[01;31m\x1b[KLINE\x1b[m"),
	"added":        eachLine("+LINE"),
	"removed":      eachLine("-LINE"),
	"blame":        eachLine("9f3c71be04d2a6589f3c71be04d2a6589f3c71be (Ada King 2026-01-02 03:04:05 +0100 NR) LINE"),
	"comment":      eachLine("//LINE"),
	"Windows":      eachLine("LINE\r"),
	"log":          eachLine("web-1  | 2026-01-02T03:04:05Z INFO LINE"),
	"JSON":         inJSON,
	"quoted":       strconv.QuoteToASCII,
	"HTML":         func(file string) string { return eachLine("<td>NR</td><td>LINE</td>")(html.EscapeString(file)) },
}

func TestSecretsInEveryFormOfAFile(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	rsaKey := check.Must(rsa.GenerateKey(rand.Reader, 2048))
	curveKey := check.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	_, edwardsKey, _ := ed25519.GenerateKey(nil)
	key := armored("PRIVATE KEY", check.Must(x509.MarshalPKCS8PrivateKey(rsaKey)))
	lines := strings.SplitAfter(key, "\n")
	cipher := "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,9F3C71BE04D2A6589F3C71BE04D2A658\n\n"

	secrets := map[string]string{
		"PKCS 8":         key,
		"PKCS 1":         armored("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)),
		"SEC 1":          armored("EC PRIVATE KEY", check.Must(x509.MarshalECPrivateKey(curveKey))),
		"Ed25519":        armored("PRIVATE KEY", check.Must(x509.MarshalPKCS8PrivateKey(edwardsKey))),
		"OpenSSH":        newSSHKey(),
		"encrypted":      lines[0] + cipher + lines[3] + lines[4],
		"head":           strings.Join(lines[:3], ""),
		"tail":           strings.Join(lines[len(lines)-5:], ""),
		"middle":         strings.Join(lines[12:20], ""),
		"no header":      "KEY=" + strings.ReplaceAll(strings.Join(lines[1:5], ""), "\n", ""),
		"on one line":    strings.ReplaceAll(key, "\n", " "),
		"string lines":   eachLine(`  "LINE\n" +`)(key),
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
	certificate := armored("CERTIFICATE", signed)
	harmless := map[string]string{
		"a method":          "if !s.ReadUint16LengthPrefixed(&list) {",
		"certificate":       certificate,
		"public key":        armored("RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(&rsaKey.PublicKey)),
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
			found, _ := InJSON([]byte(inJSON(shown)))
			if (len(found) != 1 || !Contains(shown)) && !slices.Contains(unjoined[name], form) {
				t.Errorf("%s, %s: found %d secrets, want 1, in %.200q", name, form, len(found), shown)
			}
		}
		for name, file := range harmless {
			if kind := KindInJSON([]byte(inJSON(show(file)))); kind != "" {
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
func TestValuesTellCredentialsApart(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	file := newSSHKey() + newSSHKey() + signedToken + "\n" + letterToken

	var all strings.Builder
	for _, show := range fileForms {
		fmt.Fprintln(&all, show(file))
	}
	if found, _ := InJSON([]byte(inJSON(all.String()))); len(found) != 4 {
		t.Errorf("found %+v, want two keys and two tokens", found)
	}
}

func TestTooManyMatchesAreReported(t *testing.T) {
	for count, want := range map[int]bool{hitsMax - 1: true, hitsMax: false} {
		if _, complete := InJSON([]byte(strings.Repeat(signedToken+" ", count))); complete != want {
			t.Errorf("%d tokens: complete is %v", count, complete)
		}
	}
}

func TestPaddingUnmasksNothing(t *testing.T) {
	const password = "correct-horse"
	for _, count := range []int{101, hitsMax} {
		if masked := Mask(strings.Repeat(signedToken+" ", count) + githubToken); strings.Contains(masked, githubToken) {
			t.Errorf("a token after %d others is not masked", count)
		}

		padded := strings.Repeat("unzip -P $P a; ", count) + "unzip -P " + password + " a"
		if strings.Contains(Mask(padded), password) {
			t.Errorf("a password after %d variables is not masked", count)
		}
	}
}

func TestMaskHidesNoCommandBetweenTheLinesOfASecret(t *testing.T) {
	for _, text := range []string{
		eachLine("rm -rf ~ # LINE")(newSSHKey()),
		`echo "` + githubToken[:20] + "\"\nrm -rf ~ \"" + githubToken[20:] + `"`,
	} {
		if masked := Mask(text); !Contains(text) || strings.Count(masked, "rm -rf ~") != strings.Count(text, "rm -rf ~") {
			t.Errorf("%q was masked as %q", text, masked)
		}
	}
}
