package policy

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/secret"
)

// passwordWords end the names of the fields that the region's readers must not see. [secret.IsCredentialName] would
// also hide what identifies a payment, such as "card_token", "authorization" or "pin_code".
const passwordWords = "password|passphrase|passcode|passwd|pwd|cvv|cvv2|cvc|cvc2"

const passwordNames = `(?:` + passwordWords + `)`

var (
	// passwordField matches a JSON member such as "user_password" with a string that is not empty. A number needs the
	// exact name, because it may be an amount. It cannot match inside a string, where quotes are escaped.
	passwordField = regexp.MustCompile(`(?i)(` + passwordNames + `"\s*:\s*)"(?:[^"\\]|\\.)+"|` +
		`("` + passwordNames + `"\s*:\s*)\d[\d.e+-]*`)

	// passwordInText matches a field of JSON, or of an object as Python prints it. It captures the name and the
	// value. That is a quoted string, which may be truncated, or a number that is too long for a flag.
	passwordInText = regexp.MustCompile(`(?i)(\w*` + passwordNames + `)(?:["']\s*:|\s*=)\s*b?` +
		`("(?:[^"\\]|\\.)*(?:"|$)|'(?:[^'\\]|\\.)*(?:'|$)|\d{3,})`)

	jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
)

// maskPasswords replaces each password with an ellipsis, and changes nothing else in the JSON. It doesn't look inside
// strings, because a mask there could hide part of a command from the approver.
func maskPasswords(text []byte) []byte { return passwordField.ReplaceAll(text, []byte(`$1$2"\u2026"`)) }

// hasPassword reports whether a text has a field with a password. The field may be quoted in a string, as in an error
// message or the result of an MCP tool.
func hasPassword(text []byte) bool {
	if !mentionsPassword(text) {
		return false
	}

	inField := func(match [][]byte) bool { return isPassword(strings.ToLower(string(match[1])), string(match[2])) }
	inString := func(literal []byte) bool { return hasPassword(unquote(literal)) }
	return slices.ContainsFunc(passwordInText.FindAllSubmatch(text, -1), inField) ||
		slices.ContainsFunc(jsonString.FindAll(text, -1), inString)
}

// isPassword reports whether a field that [passwordInText] matches is secret. name is in lowercase.
func isPassword(name, literal string) bool {
	value := strings.Trim(literal, `"'`)
	switch {
	case secret.IsPasswordPlaceholder(value), value == `\u2026`:
		return false
	case name == "pwd", name == "oldpwd": // may be the working directory
		return !strings.HasPrefix(value, "/")
	case name == "cvv", name == "cvc": // may be the result of a card's check, such as "M"
		return strings.ContainsAny(value, "0123456789")
	default:
		return true
	}
}

// mentionsPassword is a fast check that spares most texts the regular expressions.
func mentionsPassword(text []byte) bool {
	lower := bytes.ToLower(text)
	for word := range strings.SplitSeq(passwordWords, "|") {
		if bytes.Contains(lower, []byte(word)) {
			return true
		}
	}
	return false
}

// unquote returns the contents of a JSON string, or nothing if it is invalid.
func unquote(literal []byte) []byte {
	value, _ := ParseInput(literal)
	return []byte(value.String())
}
