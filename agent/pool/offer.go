package pool

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
)

// Offer is the model that a provider shares.
type Offer struct {
	models.Target
	TokensMax int64         // of one response
	Timeout   time.Duration // for one response; at most [TimeMax]

	llama  *receipt.Server // nil if the backend is not llama.cpp
	caches bool            // llama.cpp reuses earlier prompts unless a request forbids that
}

// NewOffer finds a model among the backends of this machine or its team. It hashes the weights, which can take a while.
func NewOffer(ctx context.Context, backends *models.Registry, model string) (*Offer, error) {
	_, _ = backends.Route(ctx, "", model) // names the file to hash; the next call has the same error
	backends.Hash(ctx)
	targets, err := backends.Route(ctx, "", model)
	if err != nil {
		return nil, err
	}

	o := &Offer{Target: targets[0]}
	if b := o.Backend; b.Tier == models.Pool || b.Key == models.Passthrough {
		return nil, fmt.Errorf("%s is on backend %s, which you can't share: specify a model in the edge or local tier",
			model, b.Name)
	}
	if backends.Check(ctx, o.Backend).Kind == "llama.cpp" {
		o.llama, err = receipt.Open(ctx, &http.Client{Transport: o}, o.Backend.RootURL(), o.Weights)
		if err == nil {
			o.caches, err = o.llama.CachesPrompts(ctx)
		}
	}

	return o, err
}

// IsAuditable reports whether the receipts allow an audit.
func (o *Offer) IsAuditable() bool { return o.llama != nil && o.Weights != "" }

// RoundTrip sends a request to the backend, with the backend's key.
func (o *Offer) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header = http.Header{"Content-Type": {"application/json"}, "Anthropic-Version": {"2023-06-01"}}
	if _, err := o.Backend.Prepare(r, string(dialect.Chat)); err != nil {
		return nil, err
	}
	return o.Transport.RoundTrip(r)
}

func (o *Offer) send(ctx context.Context, api dialect.API, body []byte) (*http.Response, error) {
	endpoint := o.Backend.Endpoint(string(api), api.Path())
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	r.Close = o.Closes
	return o.RoundTrip(r)
}

// allowedFields lists the fields that a request of an API may have. Backends have many more, with which a caller
// could load an adapter, run a template of its own, or take the slot of another caller.
func allowedFields(api dialect.API) []string {
	const generate = "model stream temperature top_p top_k tools tool_choice metadata service_tier "
	const openAI = generate + "user safety_identifier prompt_cache_key store parallel_tool_calls "
	return strings.Fields(map[dialect.API]string{
		dialect.Chat: openAI + "messages max_tokens max_completion_tokens n stop seed stream_options " +
			"response_format reasoning_effort frequency_penalty presence_penalty logprobs top_logprobs",
		dialect.Responses: openAI + "input instructions max_output_tokens text reasoning include truncation",
		dialect.Messages: generate + "messages system max_tokens stop_sequences thinking output_config " +
			"context_management",
		dialect.Embeddings: "model input encoding_format dimensions user",
	}[api])
}

// prepareRequest returns what the backend gets for the request in a receipt, or refuses that request.
func (o *Offer) prepareRequest(api dialect.API, signed *receipt.Receipt) ([]byte, *reply) {
	var fields map[string]json.RawMessage
	var all map[string]any
	body := []byte(signed.Request)
	req, err := dialect.Read(api, body)
	if err == nil {
		err = cmp.Or(json.Unmarshal(body, &fields), json.Unmarshal(body, &all))
	}
	if err != nil {
		return nil, refusef(http.StatusBadRequest, "%.200v", err)
	}

	allowed := allowedFields(api)
	for name := range fields {
		if !slices.Contains(allowed, name) {
			return nil, refusef(http.StatusBadRequest, "shared models do not accept the field %.64q: remove it",
				name)
		}
	}

	switch {
	case req.Model != o.Model:
		return nil, refusef(http.StatusNotFound, "this provider only shares model %q", o.Model)
	case req.NamesURLOrFile() || hasField(all, refersOutside):
		return nil, refusef(http.StatusBadRequest, "requests to a shared model can't refer to a URL or file: "+
			"send the content inline")
	case req.Pinned || req.NamesStoredObject(func(string) bool { return false }):
		return nil, refusef(http.StatusBadRequest, "shared models can't continue from content that a backend has "+
			"stored or signed: start a new conversation")
	case req.Choices > 1:
		return nil, refusef(http.StatusBadRequest, "shared models return one choice per request: remove %q", "n")
	case !hasFewCandidates(fields["top_logprobs"]) || !hasFewCandidates(fields["logprobs"]):
		return nil, refusef(http.StatusBadRequest, "shared models return at most %d log probabilities per token: "+
			"lower %q", candidatesMax, "top_logprobs")
	case !hasOnlyCallerTools(fields["tools"]):
		return nil, refusef(http.StatusBadRequest, "shared models do not run tools on the provider: "+
			"declare only functions")
	case hasRegexp(all):
		return nil, refusef(http.StatusBadRequest, "shared models do not accept regular expressions in schemas: "+
			"remove every \"pattern\", \"patternProperties\", \"regex\" and grammar")
	case o.caches && api == dialect.Messages:
		// In this API, llama.cpp ignores cache_prompt.
		return nil, refusef(http.StatusBadRequest, "the provider's llama.cpp requires --no-cache-prompt to serve the "+
			"Messages API: use Chat Completions or Responses")
	}

	body, err = o.llama.Prepare(signed)
	if err == nil {
		req, err = dialect.Read(api, body)
	}
	if err != nil {
		return nil, refusef(http.StatusBadRequest, "%.200v", err)
	}

	// By the count of cached tokens, a caller could guess another's prompt token by token.
	if o.llama != nil {
		req = req.WithMember("cache_prompt", false)
	}
	return req.WithMaxTokens(o.TokensMax).Body, nil
}

// candidatesMax is OpenAI's limit. llama.cpp has none, and would keep its whole vocabulary in memory for each token of
// a response.
const candidatesMax = 20

func hasFewCandidates(count []byte) bool {
	if n, err := strconv.ParseUint(string(count), 10, 64); err == nil {
		return n <= candidatesMax
	}
	return slices.Contains([]string{"", "null", "true", "false"}, string(count))
}

// refersOutside reports whether a field of a JSON Schema refers to another document, which some backends would fetch.
func refersOutside(name string, value any) bool {
	target, isText := value.(string)
	return name == "$ref" && isText && !strings.HasPrefix(target, "#")
}

// hasRegexp reports whether a request has a regular expression that a backend may compile. Some crash llama.cpp, such
// as ^*$.
func hasRegexp(request map[string]any) bool {
	for name, value := range request {
		matches := isRegexp
		if name == "messages" || name == "input" || name == "metadata" {
			matches = declaresRegexp // the arguments of an earlier call, such as a pattern for grep, are only text
		}
		if hasField(value, matches) {
			return true
		}
	}
	return false
}

// declaresRegexp reports whether a field of a message declares tools that have a regular expression.
func declaresRegexp(name string, value any) bool {
	return strings.EqualFold(name, "tools") && hasField(value, isRegexp)
}

// isRegexp reports whether a field of a schema or a format has a regular expression, or a grammar, which can contain
// one. It ignores where the field is, because $ref can make a schema of any object. A property that is only named
// "pattern" is not a text, and passes.
func isRegexp(name string, value any) bool {
	text, isText := value.(string)

	switch strings.ToLower(name) { // a backend in Go ignores the case
	case "patternproperties":
		return true
	case "pattern", "regex", "grammar":
		return isText
	case "type":
		return text == "regex" || text == "grammar"
	case "schema", "json_schema", "input_schema", "parameters":
		return strings.Contains(text, "{") // a backend may decode it, and find a schema that was not checked
	}
	return false
}

// hasField reports whether an object in v has a field that matches.
func hasField(v any, matches func(name string, value any) bool) bool {
	switch v := v.(type) {
	case []any:
		return slices.ContainsFunc(v, func(item any) bool { return hasField(item, matches) })
	case map[string]any:
		for name, value := range v {
			if matches(name, value) || hasField(value, matches) {
				return true
			}
		}
	}
	return false
}

// hasOnlyCallerTools reports whether all tools are run by the caller. Others, such as a web search, would run on the
// provider's machine.
func hasOnlyCallerTools(list []byte) bool {
	var tools []map[string]any
	if list != nil && json.Unmarshal(list, &tools) != nil {
		return false
	}

	for _, tool := range tools {
		for name, kind := range tool {
			if strings.EqualFold(name, "type") && kind != "function" && kind != "custom" {
				return false
			}
		}
	}

	return true
}
