package gateway

import (
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/guard/secret"
)

// Values of [operation.free] that the gateway tells apart.
const (
	freeConversations = "conversations"
	freeModerations   = "moderations"
)

// operation is a kind of request that the gateway forwards. Each is evaluated and recorded.
type operation struct {
	pattern string      // the method and the path; * stands for an id
	api     dialect.API // "" if both OpenAI and Anthropic have it

	// free is the record's name for an operation that uses no tokens, and "" for all others.
	free string
	// noModel says that the gateway does not read the body. [HeaderBackend] then chooses the backend.
	noModel bool
	// noCalls says that the reply is not a model's response, so it passes unread.
	noCalls bool
}

// listOperations returns all that the gateway forwards. Batches and the items of a conversation are missing, because
// they would show tool calls that were denied or never evaluated. Lists are missing, because clients share a backend's
// key.
func listOperations() []operation {
	return []operation{
		{pattern: "POST /v1/chat/completions", api: dialect.Chat},
		{pattern: "POST /v1/messages", api: dialect.Messages},
		{pattern: "POST /v1/responses", api: dialect.Responses},
		{pattern: "POST /v1/responses/compact", api: dialect.Responses},
		{pattern: "POST /v1/embeddings", api: dialect.Embeddings},

		{pattern: "POST /v1/messages/count_tokens", api: dialect.Messages, free: "count_tokens", noCalls: true},
		{pattern: "POST /v1/responses/input_tokens", api: dialect.Responses, free: "count_tokens", noCalls: true},
		{pattern: "GET /v1/responses/*", api: dialect.Responses, free: "stored_response", noModel: true},

		unparsedOperation("DELETE /v1/responses/*", dialect.Responses, "stored_response"),
		unparsedOperation("POST /v1/conversations", dialect.Responses, freeConversations),
		unparsedOperation("* /v1/conversations/*", dialect.Responses, freeConversations),
		unparsedOperation("POST /v1/moderations", dialect.Chat, freeModerations),
		unparsedOperation("POST /v1/files", "", "files"),
		unparsedOperation("GET /v1/files/*", "", "files"),
		unparsedOperation("GET /v1/files/*/content", "", "files"),
		unparsedOperation("DELETE /v1/files/*", "", "files"),
	}
}

// unparsedOperation returns a free operation. The gateway parses neither its request nor its reply.
func unparsedOperation(pattern string, api dialect.API, name string) operation {
	return operation{pattern: pattern, api: api, free: name, noModel: true, noCalls: true}
}

// operationOf returns the operation of a request. An unknown one has only the API in whose form to refuse it.
func operationOf(r *http.Request) (found operation, known bool) {
	// An id must not lead to another path at the backend, as ".." or an escape could. An empty one asks for a list.
	const pathCharacters = "/-_0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ="
	isPlain := strings.Trim(r.URL.Path, pathCharacters) == "" && path.Clean(r.URL.Path) == r.URL.Path
	isUsual := slices.Contains([]string{http.MethodGet, http.MethodPost, http.MethodDelete}, r.Method)

	for _, candidate := range listOperations() {
		if matches, _ := path.Match(candidate.pattern, r.Method+" "+r.URL.Path); matches && isPlain && isUsual {
			found = candidate
			break
		}
	}

	if found.api == "" && r.Header.Get("Anthropic-Version") != "" {
		found.api = dialect.Messages
	} else if found.api == "" {
		found.api = dialect.Responses
	}
	return found, found.pattern != ""
}

// readRequest reads as much of a body as the operation needs.
func (o operation) readRequest(body []byte) (*dialect.Request, error) {
	if !o.noModel {
		return dialect.Read(o.api, body)
	}
	if o.free == freeConversations {
		if err := dialect.CheckConversation(body); err != nil {
			return nil, err
		}
	}
	return dialect.NewUnparsed(o.api, models.NoModel, body), nil
}

// usesStorage reports whether a request stores, reads or deletes an object at a backend, or names one in its body.
func (o operation) usesStorage(request *dialect.Request, isOwnItem func(id string) bool) bool {
	if o.noModel {
		return o.free != freeModerations // so a new operation whose body is not read needs the permission
	}
	return request.NamesStoredObject(isOwnItem)
}

// hasSecretInURL reports whether a backend would get a secret or the client's token as an id or a parameter. The rules
// search only the body.
func hasSecretInURL(address *url.URL, token string) bool {
	return strings.Contains(address.Path, token) || secret.Contains(address.Path+" "+filterQuery(address.Query()))
}
