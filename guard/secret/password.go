package secret

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

var (
	// passwordWords end the name of a member that holds a password. "pwd" may be the working directory.
	passwordWords = []string{"password", "passphrase", "passwd"}
	// notPasswords are common masks, and the values that a flag such as "reset_password" can have.
	notPasswords = []string{"true", "false", "yes", "no", "[redacted]", "<redacted>"}
)

// MentionsPassword is a fast check. If it is false, [FindPassword] finds nothing in any part of the text.
func MentionsPassword(text string) bool {
	return strings.Contains(text, "pass") || strings.Contains(text, "Pass") || strings.Contains(text, "PASS")
}

// FindPassword searches a JSON text for a member that almost certainly holds a password, such as "db_password". It
// returns the member's name, or "" if there is none. It finds nothing in a result of [MaskValue].
func FindPassword(text string) string {
	var value any
	if !MentionsPassword(text) || json.Unmarshal([]byte(text), &value) != nil {
		return ""
	}
	return findPasswordUnder("", value)
}

func findPasswordUnder(name string, value any) string {
	switch value := value.(type) {
	case string:
		if namesPassword(name) && !IsPasswordPlaceholder(value) {
			return name
		}
	case []any:
		for _, element := range value {
			if found := findPasswordUnder("", element); found != "" {
				return found
			}
		}
	case map[string]any:
		for _, member := range slices.Sorted(maps.Keys(value)) {
			if found := findPasswordUnder(member, value[member]); found != "" {
				return found
			}
		}
	}
	return ""
}

func namesPassword(name string) bool {
	endsName := func(word string) bool { return strings.HasSuffix(strings.ToLower(name), word) }
	return slices.ContainsFunc(passwordWords, endsName) && IsCredentialName(name)
}

// IsPasswordPlaceholder reports whether the value of a password field is empty, a mask, a variable or a flag.
func IsPasswordPlaceholder(text string) bool {
	return strings.Contains(text, hidden) || strings.Trim(text, ".*") == "" || variable().MatchString(text) ||
		slices.Contains(notPasswords, strings.ToLower(text))
}
