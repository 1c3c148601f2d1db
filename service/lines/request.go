package lines

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/service/govern"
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
	text   string              // to mask
	labels map[string][]string // of the constitution, for the op effects
	call   govern.Call
	result govern.Result
	size   int
	fault  error // the members before the fault are set, so that the request can still be answered
}

// answer is a line of the output.
type answer struct {
	ID       json.RawMessage `json:"id"`
	Decision string          `json:"decision"`
	Rule     string          `json:"rule,omitempty"`
	Reason   string          `json:"reason,omitempty"`
	Effects  []effect.Effect `json:"effects,omitempty"`
	Approval string          `json:"approval,omitempty"`
	Warning  string          `json:"warning,omitempty"`
	Text     string          `json:"text,omitempty"`
}

func parse(line []byte) *request {
	r := &request{size: len(line)}
	r.fault = r.decode(line)
	switch {
	case len(line) > lineBytesMax:
		r.fault = fmt.Errorf("the line has more than %d bytes: pass large data in a file", lineBytesMax)
	case r.fault != nil:
	case r.op == "mask":
		if r.id == nil || r.text == "" {
			r.fault = errors.New("a member is missing: mask needs id and text")
		}
	case r.op == "effects":
		if r.id == nil || !filepath.IsAbs(r.call.Folder) {
			r.fault = errors.New("a member is missing: effects needs id, and folder as an absolute path")
		}
	case r.op != "begin" && r.op != "finish" && r.op != "end":
		r.fault = fmt.Errorf("op is %.40q: it must be begin, finish, end, mask or effects", r.op)
	case r.call.Session == "" || r.op != "end" && r.call.ID == "" || r.op == "begin" && (r.id == nil || r.call.Tool == ""):
		r.fault = errors.New("a member is missing: begin needs id, session, call and tool; finish needs session and call; end needs session")
	case r.call.Folder != "" && !filepath.IsAbs(r.call.Folder):
		r.fault = fmt.Errorf("folder is %.40q: it must be an absolute path", r.call.Folder)
	}

	return r
}

// decode reads the members one by one. json.Unmarshal would accept repeated names and names in another case, and would
// return no id for a line that is cut off.
func (r *request) decode(line []byte) (fault error) {
	dec := json.NewDecoder(bytes.NewReader(line))
	seen := map[string]bool{}
	if first, _ := dec.Token(); first != json.Delim('{') {
		return errors.New("the line is not a JSON object")
	}

	for dec.More() {
		var value json.RawMessage
		token, err := dec.Token()
		name, _ := token.(string)
		if err = cmp.Or(err, dec.Decode(&value)); err != nil {
			return fmt.Errorf("the line is not JSON: %w", err)
		}
		if seen[name] {
			err = errors.New("it is repeated")
		} else if string(value) != "null" {
			err = r.set(name, value)
		}

		seen[name] = true
		if err != nil && fault == nil {
			fault = fmt.Errorf("the member %.40q: %w", name, err)
		}
	}

	_, closing := dec.Token()
	if _, rest := dec.Token(); closing != nil || !errors.Is(rest, io.EOF) {
		return errors.New("the line is not exactly one JSON object")
	}
	return fault
}

func (r *request) set(name string, value json.RawMessage) (err error) {
	c := &r.call
	switch name {
	case "id":
		if v, err := pci.Parse(value, pci.Limits{BytesMax: idBytesMax}); err != nil || v.Kind() != pci.NumberKind && v.Kind() != pci.StringKind {
			return fmt.Errorf("it must be a number or a string of at most %d bytes", idBytesMax)
		}
		r.id = value
	case "input":
		c.Input, err = govern.ParseInput(value)
	case "rejected":
		err = json.Unmarshal(value, &c.Rejected)
	case "text":
		r.text, err = stringOf(value, maskBytesMax)
	case "labels":
		err = json.Unmarshal(value, &r.labels)
	case "declared":
		dec := json.NewDecoder(bytes.NewReader(value))
		dec.DisallowUnknownFields()
		_, err = pci.Parse(value, pci.Limits{}) // it refuses repeated names
		err = cmp.Or(err, dec.Decode(&c.Declared))
	case "output", "error":
		if !r.result.Failed {
			r.result = govern.Result{Output: value, Failed: name == "error"}
		}
	default:
		field := map[string]*string{"op": &r.op, "agent": &c.Agent, "session": &c.Session, "call": &c.ID, "tool": &c.Tool, "folder": &c.Folder}[name]
		if field == nil {
			return errors.New("this guard does not know it: correct its name, or update bizra")
		}
		*field, err = stringOf(value, textBytesMax)
	}

	return err
}

func stringOf(value json.RawMessage, bytesMax int) (string, error) {
	v, err := pci.Parse(value, pci.Limits{BytesMax: bytesMax})
	if err != nil || v.Kind() != pci.StringKind {
		return "", fmt.Errorf("it must be a string of at most %d bytes", bytesMax)
	}
	return v.String(), nil
}
