package secret

import (
	"encoding/json"
	"slices"
	"strings"
)

// passwordWords end the name of a member that certainly holds a password. "pwd" may be the working directory.
var passwordWords = []string{"password", "passphrase", "passwd"}

// MentionsPassword is a fast test for whether a text may contain JSON for which [HasPassword] is true.
func MentionsPassword(text string) bool {
	lower := strings.ToLower(text)
	return slices.ContainsFunc(passwordWords, func(word string) bool { return strings.Contains(lower, word) })
}

// HasPassword reports whether a JSON text has a member such as "db_password" with a string that [MaskValue] would hide.
func HasPassword(text string) bool {
	var value any
	return MentionsPassword(text) && json.Unmarshal([]byte(text), &value) == nil && hasPassword(value)
}

func hasPassword(value any) bool {
	switch value := value.(type) {
	case []any:
		return slices.ContainsFunc(value, hasPassword)
	case map[string]any:
		for name, member := range value {
			if isPassword(name, member) || hasPassword(member) {
				return true
			}
		}
	}
	return false
}

func isPassword(name string, value any) bool {
	text, isString := value.(string)
	endsName := func(word string) bool { return strings.HasSuffix(strings.ToLower(name), word) }
	return isString && slices.ContainsFunc(passwordWords, endsName) && IsCredentialName(name) &&
		maskUnder(name, text, func(text string) string { return text }) != text
}
