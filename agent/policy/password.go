package policy

import (
	"bytes"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
)

// passwordWords end the names of the fields that the region's readers must not see. [secret.IsCredentialName] would
// also hide what identifies a payment, such as "card_token", "authorization" or "pin_code".
const passwordWords = "password|passphrase|passcode|passwd|pwd|cvv|cvv2|cvc|cvc2"

const passwordNames = `(?:` + passwordWords + `)`

// quotingDepthMax limits the search of JSON in strings, because each level reads the text again.
const quotingDepthMax = 4

var (
	// passwordField matches a JSON member such as "user_password" with a string that is not empty. A number needs the
	// exact name, because it may be an amount. It cannot match inside a string, where quotes are escaped.
	passwordField = regexp.MustCompile(`(?i)(` + passwordNames + `"\s*:\s*)"(?:[^"\\]|\\.)+"|` +
		`("` + passwordNames + `"\s*:\s*)\d[\d.e+-]*`)

	// passwordInText matches a field in JSON or in a Python repr, and captures its name and value. The value is a
	// quoted string, which may be truncated, or a number. Numbers below 100 don't match, because they may be flags.
	passwordInText = regexp.MustCompile(`(?i)(\w*` + passwordNames + `)(?:["']\s*:|\s*=)\s*b?` +
		`("(?:[^"\\]|\\.)*(?:"|$)|'(?:[^'\\]|\\.)*(?:'|$)|\d{3,})`)

	// jsonString matches a string, and the colon after it if it is an object key.
	jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"(?:\s*:)?`)
)

// maskPasswords replaces each password in JSON with an ellipsis. It also masks in a string that is entirely JSON, such
// as the body of a request. It leaves other strings whole, because a mask could hide part of a command or a batch.
func maskPasswords(text []byte) []byte {
	return maskInStrings(passwordField.ReplaceAll(text, []byte(`$1$2"\u2026"`)), quotingDepthMax)
}

// maskInStrings masks the JSON documents that are string values in text, up to depth levels of quoting.
func maskInStrings(text []byte, depth int) []byte {
	if depth == 0 || !mentionsPassword(text) {
		return text
	}

	return jsonString.ReplaceAllFunc(text, func(literal []byte) []byte {
		document := unquote(literal) // empty for an object key, because its match includes the colon
		if _, err := ParseInput(document); err != nil {
			return literal
		}

		masked := maskInStrings(maskWithNotice(document), depth-1)
		if bytes.Equal(masked, document) {
			return literal
		}
		return pci.AppendString(nil, string(masked))
	})
}

// maskWithNotice masks the passwords of a quoted document. It warns the approver once, in the first mask, because a
// tool that doesn't parse the string as JSON could execute the hidden text.
func maskWithNotice(document []byte) []byte {
	masked := passwordField.ReplaceAll(document, []byte(`$1$2"…"`))
	if bytes.Equal(masked, document) {
		return document
	}

	notice := redact.HiddenNotice(len(document) - len(masked))
	return bytes.Replace(masked, []byte(`"…"`), []byte(`"…`+notice+`"`), 1)
}

// hasPassword reports whether a text has a field with a password. The field may be quoted in a string, as in an error
// message or the result of an MCP tool. Past depth levels of quoting, any mention of a password counts.
func hasPassword(text []byte, depth int) bool {
	if !mentionsPassword(text) {
		return false
	}
	if depth < 0 {
		return true
	}

	inField := func(match [][]byte) bool { return isPassword(strings.ToLower(string(match[1])), string(match[2])) }
	inString := func(literal []byte) bool { return hasPassword(unquote(literal), depth-1) }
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

// mentionsPassword is a fast prefilter for the regular expressions.
func mentionsPassword(text []byte) bool {
	lower := bytes.ToLower(text)
	for word := range strings.SplitSeq(passwordWords, "|") {
		if bytes.Contains(lower, []byte(word)) {
			return true
		}
	}
	return false
}

// unquote returns the contents of a JSON string. The result is empty for any other text.
func unquote(literal []byte) []byte {
	value, _ := ParseInput(literal)
	return []byte(value.String())
}
