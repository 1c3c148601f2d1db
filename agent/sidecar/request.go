package sidecar

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/strictjson"
	"github.com/bizra/bizra/pci"
)

const (
	lineBytesMax = 32 << 20
	idBytesMax   = 256
	textBytesMax = 8 << 10 // of other strings; the governor has lower limits for names
	maskBytesMax = 64 << 10
)

// request is a line of the input.
type request struct {
	id     json.RawMessage
	op     string
	text   string // to mask
	prompt string
	call   policy.Call
	result govern.Result
	size   int
	err    error // why the line is invalid; the readable fields are still set, for the response
}

// response is a line of the output.
type response struct {
	ID       json.RawMessage `json:"id"`
	Decision string          `json:"decision"`
	Rule     string          `json:"rule,omitempty"`
	Reason   string          `json:"reason,omitempty"`
	Effects  []effect.Effect `json:"effects,omitempty"`
	Approval string          `json:"approval,omitempty"`
	Warning  string          `json:"warning,omitempty"`
	Text     string          `json:"text,omitempty"`
	Key      string          `json:"key,omitempty"`
	Earlier  int64           `json:"earlier,omitempty"`

	Retryable bool `json:"retryable,omitempty"`
}

// parseRequest decodes and validates a line. It always returns a request, whose err is set if the line is invalid.
func parseRequest(line []byte) *request {
	r := &request{size: len(line)}

	// The input defaults to {}, because a region does not accept null as a disclosed input.
	r.call.Input, _ = policy.ParseInput([]byte("{}"))

	// Even a line that is too long is decoded, because its response needs the id.
	r.err = r.decode(line)
	if len(line) > lineBytesMax {
		r.err = fmt.Errorf("the line exceeds the limit of %d bytes: pass large data in a file", lineBytesMax)
	}
	if r.err == nil {
		r.err = r.validate()
	}
	return r
}

// validate checks that the request has the fields that its op needs.
func (r *request) validate() error {
	complete := r.call.Session != ""
	switch r.op {
	case "mask":
		if r.id == nil || r.text == "" {
			return errors.New("missing field: mask requires id and text")
		}
		return nil
	case "begin":
		complete = complete && r.call.ID != "" && r.id != nil && r.call.Tool != ""
	case "bundle":
		complete = complete && r.call.ID != "" && r.id != nil
	case "finish":
		complete = complete && r.call.ID != ""
	case "prompt":
		complete = complete && r.prompt != ""
	case "end":
	default:
		return fmt.Errorf("invalid op %.40q: must be prompt, begin, bundle, finish, end or mask", r.op)
	}

	if !complete {
		return errors.New("missing field: begin requires id, session, call and tool; " +
			"bundle requires id, session and call; finish requires session and call; " +
			"prompt requires session and prompt; end requires session")
	}
	if r.call.Dir != "" && !filepath.IsAbs(r.call.Dir) {
		return fmt.Errorf("invalid dir %.40q: must be an absolute path", r.call.Dir)
	}
	return nil
}

// decode sets every field that it can read, even after an error, so that the response has the request's ID. It returns
// the first error.
func (r *request) decode(line []byte) (firstErr error) {
	fields, err := strictjson.Object(line)
	if err != nil {
		firstErr = fmt.Errorf("failed to parse the line: %w", err)
	}

	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if string(fields[name]) == "null" {
			continue
		}
		err := r.decodeField(name, fields[name])
		if err != nil && firstErr == nil {
			firstErr = fmt.Errorf("field %.40q: %w", name, err)
		}
	}
	return firstErr
}

// decodeField decodes one field of the line.
func (r *request) decodeField(name string, value json.RawMessage) (err error) {
	switch name {
	case "id":
		r.id, err = parseID(value)
	case "op":
		r.op, err = parseString(value, textBytesMax)
	case "agent":
		r.call.Agent, err = parseString(value, textBytesMax)
	case "session":
		r.call.Session, err = parseString(value, textBytesMax)
	case "conversation":
		r.call.Conversation, err = parseString(value, textBytesMax)
	case "generated":
		err = json.Unmarshal(value, &r.call.IsGenerated)
	case "framework_user":
		r.call.FrameworkUser, err = parseString(value, textBytesMax)
	case "scope":
		r.call.Scope, err = parseString(value, textBytesMax)
	case "cli":
		var cli string
		cli, err = parseString(value, textBytesMax)
		r.call.OfClaudeCode = cli == "claude-code"
	case "budget":
		r.call.Budget, err = parseString(value, textBytesMax)
	case "step":
		r.call.Step, err = parseString(value, textBytesMax)
	case "call":
		r.call.ID, err = parseString(value, textBytesMax)
	case "tool":
		r.call.Tool, err = parseString(value, textBytesMax)
	case "dir":
		r.call.Dir, err = parseString(value, textBytesMax)
	case "text":
		r.text, err = parseString(value, maskBytesMax)
	case "prompt":
		r.prompt, err = parseString(value, lineBytesMax)
	case "input":
		r.call.Input, err = policy.ParseInput(value)
	case "context":
		r.call.Context, err = policy.ParseInput(value)
	case "written":
		r.call.Written, err = policy.ParseInput(value)
	case "defaults":
		err = json.Unmarshal(value, &r.call.Defaults)
	case "rejected":
		err = json.Unmarshal(value, &r.call.Rejected)
	case "check":
		err = json.Unmarshal(value, &r.call.CheckOnly)
	case "declared":
		err = decodeDeclaration(value, &r.call)
	case "output", "error":
		// If a line has both, the error counts.
		if !r.result.Failed {
			r.result.Output = value
			r.result.Failed = name == "error"
		}
	case "interrupted":
		err = json.Unmarshal(value, &r.result.Interrupted)
	case "unread":
		err = json.Unmarshal(value, &r.result.Unread)
	default:
		err = errors.New("unknown field: check the spelling, or update bizra")
	}
	return err
}

// decodeDeclaration sets what the call's tool declares. It rejects unknown and repeated names.
func decodeDeclaration(value json.RawMessage, call *policy.Call) error {
	// The decoder would accept repeated names.
	if _, err := pci.Parse(value, pci.Limits{}); err != nil {
		return err
	}

	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.DisallowUnknownFields()
	return decoder.Decode(&call.Declared)
}

func parseID(value json.RawMessage) (json.RawMessage, error) {
	id, err := pci.Parse(value, pci.Limits{BytesMax: idBytesMax})
	scalar := id.Kind() == pci.NumberKind || id.Kind() == pci.StringKind
	if err != nil || !scalar {
		return nil, fmt.Errorf("must be a number or a string of at most %d bytes", idBytesMax)
	}
	return value, nil
}

func parseString(value json.RawMessage, bytesMax int) (string, error) {
	v, err := pci.Parse(value, pci.Limits{BytesMax: bytesMax})
	if err != nil || v.Kind() != pci.StringKind {
		return "", fmt.Errorf("must be a string of at most %d bytes", bytesMax)
	}
	return v.String(), nil
}
