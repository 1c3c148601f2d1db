package policy

import (
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/secret"
)

// passwordWords end the names of the fields that the region's readers must not see. [secret.IsCredentialName] would
// also hide what identifies a payment, such as "card_token", "authorization" or "pin_code".
var passwordWords = []string{"password", "passphrase", "passcode", "passwd", "pwd", "cvv", "cvv2", "cvc", "cvc2"}

var (
	passwordNames = `(?:` + strings.Join(passwordWords, "|") + `)`

	// passwordField matches a JSON member such as "user_password" with a string that is not empty. A number needs the
	// exact name, because it may be an amount. It cannot match inside a string, where quotes are escaped.
	passwordField = regexp.MustCompile(`(?i)(` + passwordNames + `"\s*:\s*)"(?:[^"\\]|\\.)+"|` +
		`("` + passwordNames + `"\s*:\s*)\d[\d.e+-]*`)

	// quotedPassword also matches inside strings, and in a Python dict. It captures a string up to its first quote or
	// backslash, or a number that is too long for a flag.
	quotedPassword = regexp.MustCompile(`(?i)` + passwordNames + `\\*["']\s*:\s*(?:\\*["']([^"'\\]*)|(\d{3,}))`)
)

// maskPasswords replaces each password with an ellipsis, and changes nothing else in the JSON.
func maskPasswords(text []byte) []byte { return passwordField.ReplaceAll(text, []byte(`$1$2"\u2026"`)) }

// hasPassword reports whether canonical JSON has a field with a password. The field may be quoted in a string, as in an
// error message or the result of an MCP tool.
func hasPassword(text string) bool {
	lower := strings.ToLower(text)
	if !slices.ContainsFunc(passwordWords, func(word string) bool { return strings.Contains(lower, word) }) {
		return false // spares most texts the slow search
	}

	isPassword := func(match []string) bool {
		value := match[1] + match[2]
		isDirectory := strings.HasPrefix(strings.ToLower(match[0]), "pwd") && strings.HasPrefix(value, "/")
		return !isDirectory && !secret.IsPasswordPlaceholder(value)
	}
	return secret.FindPassword(text) != "" ||
		slices.ContainsFunc(quotedPassword.FindAllStringSubmatch(text, -1), isPassword)
}
