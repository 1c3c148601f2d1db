package secret

import (
	"crypto/ed25519"
	"encoding/json"
	"encoding/pem"
	"html"
	"strconv"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/bizra/bizra/test/kit/check"
)

const githubToken = "ghp_" + "k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2Xo"

const (
	letterToken = "hf_" + "kRmVqLpZsWdHnBcJfGtYuAeXoQwErTzUiO"
	signedToken = "eyJhbGciOiJIUzI1NiJ9" + ".eyJleHAiOjF9.k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2XoQw8Er3T"
)

func wrapInJSON(text string) string {
	encoded, _ := json.Marshal(map[string]string{"content": text}) //nolint:errchkjson // a string
	return string(encoded)
}

func credentialValuesIn(output string) (values []string) {
	found, _ := InJSON([]byte(wrapInJSON(output)))
	for _, credential := range found {
		values = append(values, credential.Value)
	}
	return values
}

func encodePEM(label string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
}

func newSSHKey() string {
	_, key, _ := ed25519.GenerateKey(nil)
	return string(pem.EncodeToMemory(check.Must(ssh.MarshalPrivateKey(key, ""))))
}

// lineFormat returns a form that puts each line in place of LINE, and its number in place of NR.
func lineFormat(layout string) func(string) string {
	return func(file string) (shown string) {
		for i, line := range strings.Split(file, "\n") {
			shown += strings.NewReplacer("NR", strconv.Itoa(i+1), "LINE", line).Replace(layout) + "\n"
		}
		return shown
	}
}

// fileForms are the ways in which tools show a file.
var fileForms = map[string]func(string) string{
	"cat":          lineFormat("LINE"),
	"cat -n":       lineFormat("     NR\tLINE"),
	"cat -A":       lineFormat("^ILINE^M$"),
	"arrow":        lineFormat("    NR→LINE"),
	"bar":          lineFormat("0000NR| LINE"),
	"L":            lineFormat("LNR: LINE"),
	"grep":         lineFormat("/home/ada/Projects/shop/services/payments/settings.py:NR:LINE"),
	"grep -A":      lineFormat("/home/ada/Projects/shop/services/payments/deploy-NR-LINE"),
	"grep --color": lineFormat("\x1b[32m\x1b[KNR\x1b[m\x1b[K:\x1b[01;31m\x1b[KLINE\x1b[m"),
	"added":        lineFormat("+LINE"),
	"removed":      lineFormat("-LINE"),
	"blame":        lineFormat("9f3c71be04d2a6589f3c71be04d2a6589f3c71be (Ada King 2026-01-02 03:04:05 +0100 NR) LINE"),
	"comment":      lineFormat("//LINE"),
	"Windows":      lineFormat("LINE\r"),
	"log":          lineFormat("web-1  | 2026-01-02T03:04:05Z INFO LINE"),
	"JSON":         wrapInJSON,
	"quoted":       strconv.QuoteToASCII,
	"HTML":         func(file string) string { return lineFormat("<td>NR</td><td>LINE</td>")(html.EscapeString(file)) },
}
