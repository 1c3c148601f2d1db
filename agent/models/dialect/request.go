// Package dialect parses the JSON and event formats of OpenAI's Chat Completions, Responses and Embeddings APIs and
// Anthropic's Messages API.
//
// [Read] extracts the request fields a gateway needs. [Relay] forwards the response, buffering tool calls until they
// are evaluated. Both preserve the original bytes, except that ambiguous input is rewritten or rejected. The package
// does not translate between APIs.
package dialect

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// API is a format of requests and responses. Its value is the name in proofs.
type API string

// The APIs.
const (
	Chat       API = "chat"
	Responses  API = "responses"
	Embeddings API = "embeddings"
	Messages   API = "messages"
)

// APIOf returns the API of an HTTP request. ok is false for any other method or path.
func APIOf(method, path string) (api API, ok bool) {
	for _, api := range []API{Chat, Responses, Embeddings, Messages} {
		if method == http.MethodPost && path == api.Path() {
			return api, true
		}
	}
	return "", false
}

// Path returns the API's path, such as "/v1/messages".
func (a API) Path() string {
	if a == Chat {
		return "/v1/chat/completions"
	}
	return "/v1/" + string(a)
}

// ErrorJSON returns the body that [WriteError] writes.
func ErrorJSON(api API, status int, message string) []byte {
	return marshal(errorBody(api, status, message))
}

// Request is the body of a request, and what a gateway must know about it.
type Request struct {
	API    API
	Body   []byte
	Model  string
	Stream bool
	// MaxTokens bounds the output of all choices together. It is 0 if the request sets no bound; see
	// [Request.WithMaxTokens].
	MaxTokens int64
	Choices   int64 // at least 1
	// Pinned is set if only the backend that responded earlier can continue: the request has signed thinking, or names
	// a stored response.
	Pinned  bool
	Results []ToolResult // those that follow the model's last turn; at most as many as a response has calls

	// If HideDenials is set, [Relay] removes denied calls instead of replacing them. It reports them and the ids of the
	// other calls before the client gets any. If no call passes, it withholds the rest of the response, and the caller
	// must continue with [Request.WithDenials] or [WriteText].
	HideDenials func(denials []Denial, passed []string)

	// If OnItem is set, [Relay] passes it the IDs in each output item of Responses, before the client gets the item.
	OnItem func(id string)

	// If MaskError is set, [Relay] applies it to the backend's error, before the client gets that.
	MaskError func(text []byte) []byte

	doc         value
	media       media
	hidesUsage  bool // see [Request.WithUsage]
	hostedShell bool // see [hasHostedShell]
}

// ToolResult is the outcome of a tool call, as the agent reports it to the model.
type ToolResult struct {
	ID     string // of the call; "" for the legacy function_call
	Output []byte // JSON

	HasStatus bool // the API can mark a result as an error; only Messages can
	Failed    bool
}

// outputLimits returns the fields that bound the output. llama.cpp accepts n_predict in every API.
func outputLimits() []string {
	return []string{"max_tokens", "max_completion_tokens", "max_output_tokens", "n_predict"}
}

// Read scans the body of a request. The result refers to body, which must not change.
func Read(api API, body []byte) (*Request, error) {
	r := readHead(api, body)
	r.Pinned = r.HasStoredHistory()
	for m := range r.conversation().items() {
		r.readMessage(m)
		r.media.read(m, 0)
		r.Results = r.Results[:min(len(r.Results), callsMax)]
	}

	background := r.doc.get("background")
	if err := *r.doc.fault; err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}

	switch model := r.doc.get("model"); {
	case !model.startsWith('"') || r.Model == "":
		return nil, fmt.Errorf("the request does not specify a model: set %q", "model")
	case background.isPresent() && !background.startsWith('f'):
		// The cost of a response that is made in the background would be unknown. A client that would poll for it gets
		// the finished response instead.
		return r.WithMember("background", false), nil
	}

	return r, nil
}

func readHead(api API, body []byte) *Request {
	doc := parse(body)
	stream := doc.get("stream")
	if stream.isPresent() && !stream.startsWith('t') && !stream.startsWith('f') {
		*doc.fault = fmt.Errorf("%q must be true or false", "stream")
	}

	r := &Request{
		API:    api,
		Body:   body,
		Model:  doc.get("model").text(),
		Stream: stream.startsWith('t'),
		doc:    doc,
	}

	r.hostedShell = api == Responses && hasHostedShell(doc.get("tools"))
	r.Choices = max(doc.get("n").count(), doc.get("n_cmpl").count(), doc.get("best_of").count(), 1)

	for _, name := range outputLimits() { // servers differ in which one wins, so the largest counts
		limit := doc.get(name)
		if limit.isPresent() && limit.count() <= 0 { // "no limit" for llama.cpp
			r.MaxTokens = 0
			break
		}
		r.MaxTokens = max(r.MaxTokens, min(limit.count()*r.Choices, countMax))
	}

	return r
}

// EndUser returns the application's ID of the person for whom the request is made, or "".
func (r *Request) EndUser() string {
	doc := r.doc
	doc.fault = new(error) // the request is already accepted

	anthropic := doc.get("metadata").get("user_id")
	return cmp.Or(doc.get("safety_identifier").text(), doc.get("user").text(), anthropic.text())
}

// hasHostedShell reports whether the tools of a request have a shell in the provider's container, and no other.
func hasHostedShell(tools value) (hosted bool) {
	for tool := range tools.items() {
		// A client that finds tools by name could give the provider's call to its own shell.
		if tool.get("type").text() == "local_shell" || tool.get("name").text() == "shell" {
			return false
		}
		if tool.get("type").text() != "shell" {
			continue
		}
		if !strings.HasPrefix(tool.get("environment").get("type").text(), "container_") {
			return false
		}
		hosted = true
	}
	return hosted
}

// NewUnparsed returns a request whose body may have any format, such as an upload. The body must not be edited, so
// model must be that of its target.
func NewUnparsed(api API, model string, body []byte) *Request {
	return &Request{API: api, Model: model, Body: body, Choices: 1, doc: parse([]byte("{}"))}
}

// CheckConversation returns an error unless a body only stores a conversation, as in OpenAI's API. Mistral has the same
// paths, but runs a model for other fields. That response would be neither counted nor evaluated.
func CheckConversation(body []byte) error {
	if len(body) == 0 {
		return nil
	}

	doc := parse(body)
	for _, m := range doc.members {
		doc.require(m.name == "items" || m.name == "metadata", "only the fields items and metadata are allowed")
	}
	if err := *doc.fault; err != nil {
		return fmt.Errorf("failed to store the conversation: %w: to query a model, use %s", err, Chat.Path())
	}
	return nil
}

func (r *Request) conversation() value {
	if r.API == Responses {
		return r.doc.get("input")
	}
	return r.doc.get("messages")
}

// readMessage reads a message, or an item of Responses.
func (r *Request) readMessage(m value) {
	kind := m.get("type").text()
	role := m.get("role").text()
	switch {
	case role == "assistant" || strings.HasSuffix(kind, "_call"):
		r.Results = nil
	case role == "tool" || role == "function":
		r.Results = append(r.Results, ToolResult{ID: m.get("tool_call_id").text(), Output: m.get("content").raw})
	case strings.HasSuffix(kind, "_call_output"):
		r.Results = append(r.Results, ToolResult{
			ID:     cmp.Or(m.get("call_id").text(), m.get("id").text()),
			Output: m.get("output").raw,
		})
	case kind == "item_reference" || m.get("encrypted_content").isPresent():
		r.Pinned = true
	}

	for part := range m.get("content").items() {
		switch part.get("type").text() {
		case "tool_result":
			r.Results = append(r.Results, ToolResult{
				ID:        part.get("tool_use_id").text(),
				Output:    part.get("content").raw,
				HasStatus: true,
				Failed:    part.get("is_error").startsWith('t'),
			})
		case "thinking", "redacted_thinking":
			r.Pinned = r.Pinned || len(part.get("signature").raw) > len(`""`) || part.get("data").isPresent()
		}
	}
}

// minTokens returns a lower bound of the tokens in the conversation's texts.
func (r *Request) minTokens() (n int64) {
	count := func(v value) {
		for i := 2; v.startsWith('"') && i < len(v.raw); i++ {
			if v.raw[i-1] == ' ' && v.raw[i] > '@' {
				n++
			}
		}
	}

	count(r.conversation())
	for m := range r.conversation().items() {
		count(m.get("content"))
		for part := range m.get("content").items() {
			count(part.get("text"))
		}
	}

	return n
}

// WithMember returns the request with a field set to the JSON of v. All other bytes stay.
func (r *Request) WithMember(name string, v any) *Request { return r.withRawMember(name, marshal(v)) }

func (r *Request) withRawMember(name string, raw []byte) *Request {
	at := offset(r.Body, r.doc.raw)
	changed := readHead(r.API, slices.Concat(r.Body[:at], r.doc.withField(name, raw), r.Body[at+len(r.doc.raw):]))
	changed.media = r.media
	changed.Pinned = r.Pinned
	changed.Results = r.Results
	changed.HideDenials = r.HideDenials
	changed.OnItem = r.OnItem
	changed.MaskError = r.MaskError
	return changed
}

// WithModel returns the request for another model.
func (r *Request) WithModel(name string) *Request {
	if name == r.Model {
		return r
	}
	return r.WithMember("model", name)
}

// WithUsage returns a request whose stream reports its usage, which for Chat it does only if asked. If the client has
// not asked, [Relay] hides the report. WithUsage returns r itself if that needs no change.
func (r *Request) WithUsage() *Request {
	if r.API != Chat || !r.Stream {
		return r
	}

	options := r.doc.withOwnFault().get("stream_options")
	if options.get("include_usage").startsWith('t') && *options.fault == nil {
		return r
	}
	if !options.startsWith('{') {
		options = parse([]byte("{}"))
	}

	changed := r.withRawMember("stream_options", options.withField("include_usage", []byte("true")))
	changed.hidesUsage = true
	return changed
}

// WithMaxTokens returns a request whose output has at most n tokens, but at least one for each choice. Lower limits
// stay.
func (r *Request) WithMaxTokens(n int64) *Request {
	each := max(n/r.Choices, 1)
	for _, name := range outputLimits() {
		if limit := r.doc.get(name); limit.isPresent() && (limit.count() <= 0 || limit.count() > each) {
			r = r.WithMember(name, each)
		}
	}

	// A backend may ignore the other names.
	var name string
	switch r.API {
	case Chat, Messages:
		name = "max_tokens"
	case Responses:
		name = "max_output_tokens"
	}
	if name != "" && !r.doc.get(name).isPresent() {
		return r.WithMember(name, cmp.Or(r.MaxTokens/r.Choices, each))
	}
	return r
}

// NamesURLOrFile reports whether the request could make a backend fetch a URL or open a file. A URL in a text does not
// count.
func (r *Request) NamesURLOrFile() bool {
	doc := parse(r.Body)
	return namesURLOrFile("", doc, 0) || *doc.fault != nil
}

func namesURLOrFile(name string, v value, depth int) bool {
	const partsDepthMax = 12 // no API has a part of a message that deep
	switch {
	case depth > partsDepthMax:
		return true
	case v.startsWith('"'):
		refers := slices.ContainsFunc([]string{"url", "uri", "path", "file", "file_id", "_ids"}, func(end string) bool {
			return strings.HasSuffix(name, end)
		})
		hasScheme := name == "data" && strings.Contains(v.text(), ":")
		return (refers || hasScheme) && !strings.HasPrefix(v.text(), "data:")
	}

	for item := range v.items() {
		if namesURLOrFile(name, item, depth+1) {
			return true
		}
	}

	return slices.ContainsFunc(v.members, func(m member) bool {
		name := strings.ToLower(strings.ToUpper(m.name))
		return !isFreeForm(name, depth) && namesURLOrFile(name, v.child(m.raw), depth+1)
	})
}

// isFreeForm reports whether the client chooses the names inside a field, so that they mean nothing to a backend.
func isFreeForm(name string, depth int) bool {
	switch name {
	case "parameters", "input_schema", "output_schema", "schema", "json_schema", "logit_bias", "metadata":
		return true
	case "input":
		// At the top, it is the conversation of Responses. Below, it has the arguments of a tool call.
		return depth > 0
	}
	return false
}
