package leaderanalysis

import (
	"crypto/sha256"
	"encoding/json"

	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// workBytesMax keeps ambiguous arguments from multiplying the cost of a call. The largest attachment can be read twice.
const workBytesMax = 3 * attachment.TextBytesMax

// step has the parts of a session.transition that the analysis reads. A missing field is null.
type step struct {
	data                     pci.Value
	tool                     string
	to, input, dirs, amounts pci.Value
	attachments              map[[sha256.Size]byte]string
}

func readStep(data pci.Value, attachments []attachment.Attachment) *step {
	const usualFields = 12

	signed := &step{data: data}
	for _, field := range data.AppendFields(make([]pci.Field, 0, usualFields)) {
		switch field.Name {
		case "tool":
			signed.tool = field.Value.String()
		case "to":
			signed.to = field.Value
		case "input":
			signed.input = field.Value
		case "directories":
			signed.dirs = field.Value
		case "amounts":
			signed.amounts = field.Value
		}
	}

	signed.attachments = make(map[[sha256.Size]byte]string, len(attachments))
	for i := range attachments {
		signed.attachments[attachments[i].Sum()] = attachments[i].Text
	}
	return signed
}

// isDisclosedCall reports whether the step is a tool call whose input is not private.
func (s *step) isDisclosedCall() bool {
	if s.to.Kind() != pci.NullKind && s.to.String() != "computing" {
		return false
	}

	_, arrived := s.jsonOf(s.input)
	return arrived && !attachment.IsPrivate(s.input)
}

// jsonOf returns the JSON text of a field: its attachment if it is a digest, and otherwise the field itself.
func (s *step) jsonOf(field pci.Value) (text string, arrived bool) {
	digest, isDigest := attachment.ParseDigest(field)
	if !isDigest {
		return field.Canonical(), true
	}

	text, arrived = s.attachments[digest.SHA256]
	return text, arrived
}

// Arguments converts a tool's input to the form that the guard accepts. Null yields no arguments, and any other
// non-object value becomes the argument "input".
func Arguments(input pci.Value) map[string]any { return asArguments(decodeValue(input, false)) }

// ExactArguments is [Arguments] for display. It has a [json.Number] for each number, so that no ID is rounded.
func ExactArguments(input pci.Value) map[string]any { return asArguments(decodeValue(input, true)) }

// decodeValue returns what [json.Unmarshal] makes of a value, without parsing it again.
func decodeValue(value pci.Value, isExact bool) any {
	const usualFields = 8

	switch value.Kind() {
	case pci.BoolKind:
		return value.Bool()
	case pci.NumberKind:
		if isExact {
			return json.Number(value.Canonical())
		}
		number, _ := value.Float64() // the parser refuses a number that does not fit
		return number
	case pci.StringKind:
		return value.String()
	case pci.ArrayKind:
		elements := []any{}
		for _, element := range value.Elems() {
			elements = append(elements, decodeValue(element, isExact))
		}
		return elements
	case pci.ObjectKind:
		fields := map[string]any{}
		for _, field := range value.AppendFields(make([]pci.Field, 0, usualFields)) {
			fields[field.Name] = decodeValue(field.Value, isExact)
		}
		return fields
	default:
		return nil
	}
}

// decodeArguments is [Arguments] for any text. One that is not JSON counts as a string.
func decodeArguments(text string) map[string]any {
	// A number that is too large is an error too, but everything else is decoded then.
	decoded, err := guard.DecodeJSON(text)
	if err != nil && decoded == nil {
		decoded = text
	}
	return asArguments(decoded)
}

// asArguments converts a decoded input; see [Arguments].
func asArguments(decoded any) map[string]any {
	if arguments, isObject := decoded.(map[string]any); isObject || decoded == nil {
		return arguments
	}
	return map[string]any{"input": decoded}
}

// parse refuses what two parsers could read differently, such as a repeated name.
func parse(text string) (pci.Value, error) {
	return pci.Parse([]byte(text), pci.Limits{BytesMax: 4 * attachment.SubmissionBytesMax, DepthMax: pci.DepthMax})
}

// readInput sets the call's arguments.
func (c *call) readInput() {
	text, _ := c.jsonOf(c.input)
	args, err := parse(text)
	c.budget = guard.Budget{Left: workBytesMax, PerPass: len(text)}

	// A lenient reading may still show something worse than unknown code.
	if err != nil {
		c.arguments = decodeArguments(text)
		c.unreadable = true
		return
	}

	c.arguments = Arguments(args)
	c.args = args
}
