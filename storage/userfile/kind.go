package userfile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
)

// Kinds of files that [ParseError] recognizes.
const (
	Bundle       = "bundle"
	Constitution = "constitution"
	Document     = "federation document"
	Events       = "hook event file"
	Proof        = "proof"
)

// ParseError returns the error for a file that could not be parsed. If somebody gave a file of another kind, the error
// says so, because the parser's one would not help.
func ParseError(path string, text []byte, wanted string, err error) error {
	if kind := fileKind(text); kind != "" && kind != wanted {
		return fmt.Errorf("%s is a %s, not a %s", path, kind, wanted)
	}
	return err
}

// fileKind guesses what a file contains, from a few fields that only this kind has. It returns "" if it does not know.
func fileKind(text []byte) string {
	var fields map[string]json.RawMessage
	if json.NewDecoder(bytes.NewReader(text)).Decode(&fields) == nil { // only the first line of many
		for _, k := range []struct{ one, other, kind string }{
			{"constitution", "regions", Document},
			{"certificate", "entry", Bundle},
			{"thresholds", "rules", Constitution},
			{"payload", "metadata", Proof},
			{"action", "data", Proof},
			{"code", "envelope_id", "receipt"},
			{"hook_event_name", "session_id", Events},
		} {
			if fields[k.one] != nil && fields[k.other] != nil {
				return k.kind
			}
		}
		return ""
	}

	for _, k := range []struct{ pattern, kind string }{
		{`^\s*-----BEGIN [A-Z ]*PRIVATE KEY`, "private key"},
		{`^\s*ssh-ed25519 `, "public key"},
		{`(?m)^(rules|labels|thresholds|extends|limits|breaker|disclose):`, Constitution},
		{`(?m)^(- |  )expect: |^- \{.*\bexpect: `, "test case file"},
	} {
		if regexp.MustCompile(k.pattern).Match(text) {
			return k.kind
		}
	}

	return ""
}
