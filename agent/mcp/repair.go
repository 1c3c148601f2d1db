package mcp

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/bizra/bizra/pci"
)

// Real programs write JSON that [parse] refuses. JavaScript cuts a string inside an emoji, Python writes NaN, and a
// database returns two columns with one name. That matters only in what the guard evaluates, and in the fields that say
// which request a message belongs to. Elsewhere the proxy passes the bytes on, and reads a mended copy itself.

const byteOrderMark = "\uFEFF"

// parseFromServer reads a message of the server.
func parseFromServer(line []byte) (*message, error) {
	if msg, err := parse(line); err == nil {
		return msg, nil
	}
	return parseRepaired(oneLine(line))
}

// parseFromClient reads a message of the client. It tolerates nothing in a call, and nothing that could hide one.
func parseFromClient(line []byte) (*message, error) {
	msg, err := parse(line)
	if err == nil || !utf8.Valid(line) || !json.Valid(line) || hasInnerReturn(line) {
		return msg, err
	}

	msg, mendedErr := parseRepaired(line)
	if mendedErr != nil || msg.isCall() {
		return nil, err
	}
	return msg, nil
}

func parseRepaired(line []byte) (*message, error) {
	msg, err := parse(repairJSON(line))
	if err != nil {
		return nil, err
	}
	msg.line = line
	return msg, nil
}

// repairJSON returns a copy of a message in which the content of params, result and error is strict JSON. It drops no
// text, because the guard traces targets to it.
func repairJSON(line []byte) []byte {
	const (
		envelopeDepth = 1
		protocolDepth = 2 // of fields such as isError, which must not be repeated
	)

	var mended []byte
	var open []map[string]bool // the names so far, of each object or list that has not ended
	for rest := line; len(rest) > 0 && len(mended) <= messageBytesMax; {
		token := nextToken(rest)
		if opens(token) && len(open) == messageDepthMax {
			token = nextValue(rest)
		}
		rest = rest[len(token):]

		switch {
		case opens(token) && len(open) == messageDepthMax:
			token = quote(string(token))
		case opens(token):
			open = append(open, map[string]bool{})
		case closes(token) && len(open) > 0:
			open = open[:len(open)-1]
		case len(open) > protocolDepth && isName(token, rest):
			token = addUniqueName(repairScalar(token), open[len(open)-1])
		case len(open) > envelopeDepth:
			token = repairScalar(token)
		}
		mended = append(mended, token...)
	}
	return mended
}

func opens(token []byte) bool { return token[0] == '{' || token[0] == '[' }

func closes(token []byte) bool { return token[0] == '}' || token[0] == ']' }

func isName(token, rest []byte) bool {
	return token[0] == '"' && bytes.HasPrefix(bytes.TrimLeft(rest, " \t"), []byte(":"))
}

// nextToken returns the string, the word or the single character with which a text begins. It is never empty.
func nextToken(text []byte) []byte {
	if text[0] != '"' {
		if end := bytes.IndexAny(text, "{}[]:,\" \t"); end >= 0 {
			return text[:max(end, 1)]
		}
		return text
	}

	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return text[:i+1]
		}
	}
	return text
}

// nextValue returns the object or list with which a text begins.
func nextValue(text []byte) []byte {
	for end, depth := 0, 0; end < len(text); {
		token := nextToken(text[end:])
		end += len(token)
		if opens(token) {
			depth++
		} else if closes(token) {
			depth--
		}

		if depth == 0 {
			return text[:end]
		}
	}
	return text
}

// repairScalar replaces the broken characters of a string, and turns a number that is too long or not finite into a
// string.
func repairScalar(token []byte) []byte {
	if len(token) == 1 {
		return token
	}

	var text string
	if token[0] == '"' && json.Unmarshal(token, &text) == nil {
		return quote(text)
	}

	text = string(token)
	_, err := strconv.ParseFloat(text, 64)
	isTooLong := err == nil && len(token) > pci.NumberBytesMax
	isNotFinite := errors.Is(err, strconv.ErrRange) || slices.Contains([]string{"NaN", "Infinity", "-Infinity"}, text)
	if isTooLong || isNotFinite {
		return quote(text)
	}
	return token
}

// addUniqueName adds a quoted name to those of an object, and returns it. A repeated name gets a number.
func addUniqueName(name []byte, names map[string]bool) []byte {
	if names[string(name)] {
		name = fmt.Appendf(nil, `%s (repeated as field %d)"`, name[:len(name)-1], len(names)+1)
	}
	names[string(name)] = true
	return name
}

func quote(text string) []byte {
	quoted, _ := jsontext.AppendQuote(nil, text) // it replaces invalid UTF-8, and reports that as an error
	return quoted
}

// splitBatch returns the messages of a batch, which the revision 2025-03-26 allows. It returns nil for any other line.
func splitBatch(line []byte) (batch []json.RawMessage) {
	// The elements are read one by one. Decoding a long list of numbers at once would take many times its size in RAM.
	list := json.NewDecoder(bytes.NewReader(line))
	if first, _ := list.Token(); first != json.Delim('[') || !json.Valid(line) {
		return nil
	}

	for list.More() {
		var part json.RawMessage
		_ = list.Decode(&part) // the line is valid
		if _, _, isRPC := parseLeniently(part); !isRPC {
			return nil
		}
		batch = append(batch, part)
	}
	return batch
}
