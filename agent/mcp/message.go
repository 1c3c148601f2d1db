package mcp

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/pci"
)

// Limits of a message.
const (
	messageBytesMax = 64 << 20
	messageDepthMax = 128
	idNumberMax     = 1 << 53 // JavaScript rounds larger numbers
)

// Error codes of JSON-RPC.
const (
	codeInvalid  = -32600
	codeParams   = -32602
	codeInternal = -32603
)

const (
	methodInitialize  = "initialize"
	methodInitialized = "notifications/initialized"
	methodCall        = "tools/call"
	methodRead        = "resources/read"
	methodList        = "tools/list"
	methodCancel      = "notifications/cancelled"
	// metaPrefix begins the fields of _meta that replace initialize in the revision 2026-07-28.
	metaPrefix = "io.modelcontextprotocol/"
)

var errTooLong = fmt.Errorf("the message exceeds the limit of %d bytes", messageBytesMax)

type object = map[string]any

// message is a request, a notification or a response.
type message struct {
	line       []byte // as it was received, without the line feed
	all        pci.Value
	id, params pci.Value
	method     string // "" for a response

	// The proxy sets the rest for a [Server].
	ctx        context.Context //nolint:containedctx // of a request; it ends with the response or a cancellation
	negotiated string          // the revision that initialize agreed on; "" if there was none
	schema     pci.Value       // of the arguments of a tool call
}

// isCall reports whether the governor must allow the message before the server gets it.
func (m *message) isCall() bool { return m.method == methodCall || m.method == methodRead }

// parse reads a message. It refuses one that two parsers could read differently.
func parse(line []byte) (*message, error) {
	all, err := pci.Parse(line, pci.Limits{BytesMax: messageBytesMax, DepthMax: messageDepthMax})
	if err != nil {
		return nil, err
	}

	msg := &message{line: line, all: all, id: all.At("id"), params: all.At("params"), method: all.At("method").String()}
	arguments := msg.params.At("arguments").Kind()
	switch {
	case all.Kind() == pci.ArrayKind:
		return nil, errors.New("batches are not supported: send each message separately")
	case all.At("jsonrpc").String() != "2.0":
		return nil, errors.New("not a JSON-RPC 2.0 message")
	case hasInnerReturn(line):
		return nil, errors.New("the message contains a carriage return, " +
			"which some parsers treat as a message delimiter")
	case hasField(all, "method") && (msg.method == "" || hasField(all, "result") || hasField(all, "error")),
		all.At("result").Kind() != pci.NullKind && all.At("error").Kind() != pci.NullKind:
		return nil, errors.New("the message must contain exactly one of method, result or error")
	case msg.id.Kind() != pci.NullKind && keyOf(msg.id) == "":
		return nil, errors.New("id must be a string or an integer up to 2^53")
	case msg.method == methodCall && (keyOf(msg.id) == "" || msg.params.At("name").String() == ""):
		return nil, errors.New("tools/call requires an id and a tool name")
	case msg.method == methodCall && arguments != pci.ObjectKind && arguments != pci.NullKind:
		return nil, errors.New("arguments must be an object")
	case msg.method == methodCall:
		err = checkNames(namesOf(msg.params), "name", "arguments", "requestState", "inputResponses", "task", "_meta")
	case msg.method == methodRead && (keyOf(msg.id) == "" || msg.params.At("uri").String() == ""):
		return nil, errors.New("resources/read requires an id and a uri")
	case msg.method == methodRead:
		err = checkNames(namesOf(msg.params), "uri", "requestState", "inputResponses", "task", "_meta")
	}

	return msg, errors.Join(err, checkNames([]string{msg.method}, methodCall, methodRead),
		checkNames(namesOf(all), "jsonrpc", "id", "method", "params", "result", "error"))
}

func hasInnerReturn(line []byte) bool {
	return bytes.ContainsRune(bytes.TrimSuffix(line, []byte("\r")), '\r')
}

// checkNames returns an error if a name is not a known one, but a lenient parser could take it for one or for
// another of the names.
func checkNames(given []string, known ...string) error {
	exact := map[string]bool{}
	seen := map[string]string{}
	for _, name := range known {
		exact[name] = true
		seen[foldName(name)] = name
	}

	for _, name := range given {
		if other, ok := seen[foldName(name)]; ok && !exact[name] {
			return fmt.Errorf("%.80q could be read as %.80q", name, other)
		}
		seen[foldName(name)] = name
	}

	return nil
}

// foldName removes what some parsers ignore in a name: case, also that of ſ and ı, separators, and everything after a
// zero byte.
func foldName(name string) string {
	name, _, _ = strings.Cut(name, "\x00")
	name = strings.ToLower(strings.ToUpper(strings.TrimSpace(name)))
	name = strings.ReplaceAll(name, "_", "")
	return strings.ReplaceAll(name, "-", "")
}

// keyOf returns a text that is equal for ids that a peer may confuse, such as 1 and "1". It returns "" if there is no
// valid id.
func keyOf(id pci.Value) string {
	if n, ok := id.Int64(); ok && -idNumberMax <= n && n <= idNumberMax {
		return "#" + strconv.FormatInt(n, 10)
	}
	if id.Kind() == pci.StringKind {
		return "#" + id.String()
	}
	return ""
}

func hasField(v pci.Value, name string) bool {
	_, ok := v.Get(name)
	return ok
}

func namesOf(v pci.Value) (all []string) {
	for _, m := range v.Fields() {
		all = append(all, m.Name)
	}
	return all
}

// filterFields returns the fields of an object for which keep is true.
func filterFields(v pci.Value, keep func(name string) bool) object {
	fields := object{}
	for _, field := range v.Fields() {
		if keep(field.Name) {
			fields[field.Name] = field.Value
		}
	}
	return fields
}

// forEachLine calls each with every line, without its line feed, until the input ends or each returns false.
func forEachLine(in io.Reader, each func(line []byte) bool) error {
	var line []byte
	for r := bufio.NewReaderSize(in, 64<<10); ; {
		part, err := r.ReadSlice('\n')
		switch line = append(line, bytes.TrimSuffix(part, []byte("\n"))...); {
		case len(line) > messageBytesMax:
			return errTooLong
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case err != nil && !errors.Is(err, io.EOF):
			return err
		case !each(slices.Clip(line)) || errors.Is(err, io.EOF):
			return nil
		}

		line = nil
	}
}
