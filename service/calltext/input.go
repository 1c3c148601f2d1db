package calltext

import (
	"encoding/json"
	"fmt"

	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/service/homefile"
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

// Arguments returns the arguments of a tool call. Without any, it returns nil. An input that is not an object, such
// as a bare command or patch, becomes the argument "input". Otherwise the guard would see nothing, and allow the call.
func Arguments(input pci.Value) (arguments map[string]any) {
	text := input.AppendCanonical(nil)
	if kind := input.Kind(); kind != pci.ObjectKind && kind != pci.NullKind {
		text = fmt.Appendf(nil, `{"input":%s}`, text)
	}
	_ = json.Unmarshal(text, &arguments) // it is an object or null
	return arguments
}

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
	safe := secret.MaskValue(shortened(input, maskedBeyond*logTextMax)) // cut first, because masking is slower
	for _, limit := range []int{2 * logTextMax, logTextMax, logTextMax / 16} {
		if text := homefile.Encode(shortened(safe, limit)); len(text) <= logInputMax {
			return text
		}
	}
	return nil
}

// shortened returns a copy of a JSON value in which strings have at most about limit bytes.
func shortened(v any, limit int) any {
	switch v := v.(type) {
	case string:
		return excerpt(v, limit)
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = shortened(v[i], limit)
		}
		return list
	case map[string]any:
		object := make(map[string]any, len(v))
		for name, value := range v {
			object[name] = shortened(value, limit)
		}
		return object
	default:
		return v
	}
}

// NodeRefuses reports whether a node would find a credential in a string of a proof. It searches the string as JSON.
func NodeRefuses(text string) bool { return secret.In(string(pci.AppendString(nil, text))) }
