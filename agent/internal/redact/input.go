package redact

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"regexp"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
)

// Limits of a call.
const (
	InputBytesMax = 32 << 20
	InputDepthMax = 24  // a proof adds a few levels
	IDBytesMax    = 256 // of ids and names
	CommandMax    = 500 // bytes of a call in one line
)

const (
	logInputMax = 32 << 10 // largest input in the log
	logTextMax  = 4 << 10  // largest string in an input that is longer
)

// Fields returns the fields of an object by their names.
func Fields(object pci.Value) map[string]any {
	fields := map[string]any{}
	for _, m := range object.Fields() {
		fields[m.Name] = m.Value
	}
	return fields
}

// MaskedInput returns an input for the log, without secrets and with long texts cut.
func MaskedInput(input any) json.RawMessage {
	safe := secret.MaskValue(truncateStrings(input, maskedBeyond*logTextMax)) // cut first, because masking is slower
	for _, limit := range []int{2 * logTextMax, logTextMax, logTextMax / 16} {
		if text := homefile.Encode(truncateStrings(safe, limit)); len(text) <= logInputMax {
			return text
		}
	}
	return nil
}

// truncateStrings returns a copy of a JSON value in which strings have at most about limit bytes.
func truncateStrings(v any, limit int) any {
	switch v := v.(type) {
	case string:
		return shortenText(v, limit)
	case float64:
		if math.Abs(v) >= 1<<53 { // decoding may have turned it into another ID
			return "…"
		}
		return v
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = truncateStrings(v[i], limit)
		}
		return list
	case map[string]any:
		object := make(map[string]any, len(v))
		for name, value := range v {
			object[name] = truncateStrings(value, limit)
		}
		return object
	default:
		return v
	}
}

// NodeRefuses reports whether a node would find a credential in a string of a proof. It searches the string as JSON.
func NodeRefuses(text string) bool { return secret.Contains(string(pci.AppendString(nil, text))) }

// MaskedInFull returns valid JSON without its secrets. Unlike [MaskedInput], it cuts no text and rounds no number,
// and it says where it hides something, because a person signs the result. It returns nil for anything else.
func MaskedInFull(text json.RawMessage) json.RawMessage { return maskInFull(text, false) }

// MaskedExceptIDs is [MaskedInFull], but keeps a text that has the form of an ID, although that resembles a password.
// It still masks one that is certainly a secret, or that its field's name calls a credential.
func MaskedExceptIDs(text json.RawMessage) json.RawMessage { return maskInFull(text, true) }

var idPattern = regexp.MustCompile(`^[A-Za-z0-9_|:-]{1,64}$`)

// mayNameSecret matches fields such as openai_key, and the one that another field names in {"name": …, "value": …}.
var mayNameSecret = regexp.MustCompile(`(?i)^value$|key$|bearer`)

func maskInFull(text json.RawMessage, keepsIDs bool) json.RawMessage {
	var rounded, exact any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&exact) != nil {
		return nil
	}

	_ = json.Unmarshal(text, &rounded) // a number that is out of range becomes 0, and is restored like the others
	return homefile.Encode(restoreNumbers(secret.MaskValue(rounded), exact, false, keepsIDs))
}

// restoreNumbers gives a masked value the exact numbers of its original. A model can make any value look like a secret,
// as in {"name": "pin", "value": 9000}. So unless a field's own name says that it is secret, a number stays visible,
// and a masked text gets a notice.
func restoreNumbers(masked, exact any, namedSecret, keepsIDs bool) any {
	switch exact := exact.(type) {
	case json.Number:
		if _, isHidden := masked.(string); !isHidden || !namedSecret {
			return exact
		}
	case string:
		if keepsIDs && !namedSecret && idPattern.MatchString(exact) && !secret.Contains(exact) {
			return exact
		}
		if shown, _ := masked.(string); shown != exact && !namedSecret {
			return shown + HiddenNotice(len(exact)-len(shown))
		}
	case []any:
		list, _ := masked.([]any)
		for i := range min(len(list), len(exact)) {
			// An element may follow an option such as --password.
			_, isText := exact[i].(string)
			list[i] = restoreNumbers(list[i], exact[i], namedSecret, keepsIDs && !isText)
		}
	case map[string]any:
		object, _ := masked.(map[string]any)
		for name, value := range object {
			isSecret := namedSecret || secret.IsCredentialName(name)
			object[name] = restoreNumbers(value, exact[name], isSecret, keepsIDs && !mayNameSecret.MatchString(name))
		}
	}
	return masked
}

// HiddenNotice tells an approver that a text is masked. It rounds the size up, because it may be a password's length.
func HiddenNotice(size int) string {
	const step = 32
	return fmt.Sprintf(" [NOT SHOWN at …: about %d bytes that look confidential. "+
		"They are part of the call and could contain anything.]", (max(size, 0)/step+1)*step)
}
