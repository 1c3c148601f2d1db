package origin

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/match"
)

// Limits of one result.
const (
	TextBytesMax = 1 << 20 // of its text; also of a prompt, and of the arguments of a call
	jsonBytesMax = 8 << 20 // with its images
	valuesMax    = 200_000 // of its JSON
	depthMax     = 100     // of its JSON
	wrappingsMax = 3       // JSON texts within each other
)

// Parts is the text of a result.
type Parts struct {
	Fields []string // JSON values and keys of at most six words
	Prose  []string // all other text
	Cut    bool     // the result has more
}

// Split removes the JSON in which a protocol wraps a result, and divides the rest. What is not JSON within the limits
// is prose. The parts have at most [TextBytesMax] together.
func Split(output []byte) Parts {
	split := &splitter{bytesLeft: TextBytesMax, valuesLeft: valuesMax}
	if len(output) > jsonBytesMax {
		split.keep(&split.Prose, string(output[:TextBytesMax+1]))
		return split.Parts
	}

	split.addText(string(output), 0)
	for _, key := range split.keys {
		split.sort(key)
	}
	return split.Parts
}

type splitter struct {
	Parts
	keys                  []string // they come last, so that neighboring values stay neighbors
	bytesLeft, valuesLeft int
}

// value is a JSON value. Unlike a map, it keeps the order of members, and those with a repeated name.
type value struct {
	name     string // in its object
	text     string // of a string or a number
	children []value
	isString bool
}

func (v value) member(name string) value {
	for _, child := range v.children {
		if child.name == name {
			return child
		}
	}
	return value{}
}

// isBlock reports whether a value is a block of content, as MCP and the APIs of models have them.
func (v value) isBlock() bool {
	hasText := v.member("text").isString
	return match.In(v.member("type").text, "text", "input_text", "output_text", "resource") ||
		(hasText && (len(v.children) == 1 || v.member("uri").isString))
}

// wrappers lists the members in which agent CLIs and frameworks put what a tool has returned.
var wrappers = strings.Fields(`stdout stderr output result error llmContent returnDisplay text_result_for_llm
	textResultForLlm structuredContent`)

// addText adds a text that is within a number of JSON strings.
func (s *splitter) addText(text string, wrappings int) {
	mayBeJSON := wrappings < wrappingsMax && match.HasPrefix(strings.TrimSpace(text), "{", "[", `"`)
	if !mayBeJSON || !json.Valid([]byte(text)) {
		s.keep(&s.Prose, text)
		return
	}

	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	root, withinLimits := s.decode(decoder, 0)
	if !withinLimits {
		s.Cut = true // its escapes may hide words
		s.keep(&s.Prose, text)
		return
	}
	s.unwrap(root, wrappings)
}

// decode reads the next value of valid JSON.
func (s *splitter) decode(decoder *json.Decoder, depth int) (decoded value, withinLimits bool) {
	s.valuesLeft--
	token, err := decoder.Token()
	if err != nil || s.valuesLeft < 0 || depth > depthMax {
		return value{}, false
	}

	switch token := token.(type) {
	case string:
		return value{text: token, isString: true}, true
	case json.Number:
		return value{text: token.String()}, true
	case bool, nil:
		return value{}, true
	}

	for decoder.More() {
		var name json.Token
		if token == json.Delim('{') {
			name, _ = decoder.Token() // the JSON is valid
		}
		child, ok := s.decode(decoder, depth+1)
		if !ok {
			return value{}, false
		}
		child.name, _ = name.(string)
		decoded.children = append(decoded.children, child)
	}

	_, err = decoder.Token()
	return decoded, err == nil
}

// unwrap adds a value that may still be the protocol's. A short text in it is the whole result, and so no field.
func (s *splitter) unwrap(wrapped value, wrappings int) {
	if wrapped.isString {
		s.addText(wrapped.text, wrappings+1)
		return
	}

	isBlock := wrapped.isBlock()
	hasExitCode := wrapped.member("metadata").member("exit_code").text != "" // Codex puts this JSON into a string
	for _, child := range wrapped.children {
		switch {
		case isBlock && child.name == "type":
		case isBlock && match.In(child.name, "text", "resource"),
			child.name == "" && child.isBlock(),
			match.In(child.name, "content", "contents") && slices.ContainsFunc(child.children, value.isBlock),
			match.In(child.name, wrappers...) && (wrappings == 0 || hasExitCode):
			s.unwrap(child, wrappings)
		default:
			s.addData(child)
		}
	}
}

// addData adds a value of the tool's own. JSON in its strings is not decoded, because a stranger may have written it.
func (s *splitter) addData(own value) {
	if own.name != "" {
		s.keys = append(s.keys, own.name)
	}
	s.sort(own.text)
	for _, child := range own.children {
		s.addData(child)
	}
}

func (s *splitter) sort(text string) {
	if isShort(text) {
		s.keep(&s.Fields, text)
	} else if !isEncoded(text) {
		s.keep(&s.Prose, text)
	}
}

func (s *splitter) keep(list *[]string, text string) {
	if len(text) > s.bytesLeft {
		s.Cut = true
		text = strings.Clone(text[:s.bytesLeft])
	}
	if text != "" {
		s.bytesLeft -= len(text)
		*list = append(*list, text)
	}
}
