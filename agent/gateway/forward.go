package gateway

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/guard/secret"
)

const errorBytesMax = 1 << 20 // of a backend's error

// failure says why a target gave no response. The client has received nothing yet.
type failure struct {
	status int
	reason string      // without a key, and without text of the backend
	header http.Header // with body, the backend's own error; nil if it sent none
	body   []byte
	proof  string
}

// findTargets returns where a request may go, in the order in which to try.
func (g *gateway) findTargets(ex *exchange) ([]models.Target, error) {
	if ex.noModel {
		return g.registry.RouteToBackend(string(ex.api), cmp.Or(ex.r.Header.Get(HeaderBackend), ex.token.Passthrough))
	}
	return g.registry.Route(ex.r.Context(), string(ex.api), ex.request.Model)
}

// refuseRoute responds to a request that has no target.
func (x *exchange) refuseRoute(err error) {
	switch {
	case errors.Is(err, models.ErrUnknownModel):
		x.refuse(http.StatusNotFound, "%v", err)
	case errors.Is(err, models.ErrNoBackend):
		x.refuse(http.StatusBadRequest, "%v: specify one in the %s header", err, HeaderBackend)
	default:
		x.refuse(http.StatusServiceUnavailable, "%v", err)
	}
}

// tryTargets tries the targets of a request in their order, until one begins to respond.
func (g *gateway) tryTargets(ex *exchange) {
	targets, err := g.findTargets(ex)
	if err != nil {
		ex.refuseRoute(err)
		return
	}

	key := sessionKey{ex.token.Agent, ex.session, ex.token.Dir}
	first := targets[0].Backend.Name
	g.sessions.countInFlight(key, 1)
	defer g.sessions.countInFlight(key, -1)

	g.reportResults(ex)
	defer ex.reporting.Wait()

	// A pinned request continues what a backend has stored or signed. It goes only to the backend that responded last,
	// or else to the first.
	if ex.request.Pinned {
		earlier := g.sessions.pinnedBackend(ex.session, ex.request.Model)
		at := slices.IndexFunc(targets, func(t models.Target) bool { return t.Backend.Name == earlier })
		at = max(at, 0)
		targets = targets[at : at+1]
	}

	var reasons []string
	var shown *failure
	for _, t := range targets {
		t.Why = strings.Join(append([]string{t.Why}, reasons...), "; ")
		f := g.tryTarget(ex, &t)
		if f == nil {
			g.sessions.pinBackend(ex.session, ex.request.Model, t.Backend.Name, t.Backend.Name != first)
			return
		}

		// Agents act on the text of a backend's error, so that comes first. Next is an error after which a retry may
		// help.
		reasons = append(reasons, "backend "+t.Backend.Name+": "+f.reason)
		if shown == nil || f.header != nil || (shown.header == nil && f.status > shown.status) {
			shown = f
		}

		// The client must correct such a request. Sending it on would hide that, and show the prompt to a farther tier.
		badRequest := f.header != nil && slices.Contains([]int{400, 413, 422}, f.status)
		if badRequest || ex.r.Context().Err() != nil {
			break
		}
	}

	reportFailure(ex, shown, targets[0].Skipped, reasons)
}

// reportFailure responds to a request that no target has served. unusable are the choices of its alias that led to no
// model, and reasons say why each target failed.
func reportFailure(ex *exchange, shown *failure, unusable []models.Skipped, reasons []string) {
	ex.w.Header().Del(HeaderProof)
	if shown.proof != "" {
		ex.w.Header().Set(HeaderProof, shown.proof)
	}
	if shown.header == nil || ex.started {
		skipped, down := models.Reasons(unusable)
		if down && !ex.request.Pinned { // a retry may reach it
			shown.status = http.StatusBadGateway
		}
		ex.refuse(shown.status, "%s", strings.Join(append(skipped, reasons...), "; "))
		return
	}

	ex.writeResponse(shown.status, shown.header, shown.body)
}

func (x *exchange) writeResponse(status int, h http.Header, body []byte) {
	maps.Copy(x.w.Header(), h)
	x.w.WriteHeader(status)
	_, _ = x.w.Write(body) // the client may be gone
}

// tryTarget evaluates, sends and records a request to one target. It returns nil if the client has received a response,
// or a part of one.
func (g *gateway) tryTarget(ex *exchange, t *models.Target) *failure {
	request := ex.request.WithModel(t.Model)
	out, keys, err := g.buildBackendRequest(ex, t, request)
	if err != nil {
		return &failure{status: http.StatusForbidden, reason: err.Error()}
	}

	call := describeModelCall(ex, t, request)
	ticket, d := g.meter.Before(ex.r.Context(), call)
	if ticket == nil {
		return &failure{status: http.StatusForbidden, reason: d.Message(), proof: d.Record}
	}

	var response modelcall.Response

	// After writes its error to the log.
	defer func() { _ = g.meter.After(ex.r.Context(), ticket, response) }()

	ex.w.Header().Set(HeaderProof, ticket.ID)
	failed := g.send(ex, t, out, request, &response)
	if ex.free != "" { // a stored response repeats the counts that were recorded when it was made
		response = modelcall.Response{Body: response.Body, Interrupted: response.Interrupted}
	}
	g.addReceipt(out.Context(), t, &response)
	if t.Backend.Peer != "" {
		clampUsage(&response, call.InputMax, call.OutputMax)
	}

	if failed == nil {
		// An error in a stream may quote the key.
		for _, key := range keys {
			response.Body = bytes.ReplaceAll(response.Body, []byte(key), []byte("[key]"))
		}
		return nil
	}

	// Providers quote a key that they refuse.
	for _, key := range keys {
		failed.body = bytes.ReplaceAll(failed.body, []byte(key), []byte("[key]"))
		failed.reason = strings.ReplaceAll(failed.reason, key, "[key]")
	}

	failed.proof = ticket.ID
	response.Error = failed.reason
	response.Body = failed.body
	if ex.r.Context().Err() != nil && failed.header == nil {
		// The client has left, but the backend has probably read the prompt, and charges for it.
		response.Error = ""
		response.Interrupted = true
		response.Estimated = true
		response.InputTokens = cmp.Or(response.InputTokens, min(request.EstimatedInput(), call.InputMax))
	}

	return failed
}

// describeModelCall describes a request to a target for the meter.
func describeModelCall(ex *exchange, t *models.Target, request *dialect.Request) *modelcall.Request {
	call := &modelcall.Request{
		Agent:        ex.token.Agent,
		Session:      ex.session,
		Conversation: ex.conversation(),
		Context:      ex.facts,
		Dir:          ex.token.Dir,
		API:          string(ex.api),
		Model:        t.Model,
		Backend:      t.Backend.Name,
		Tier:         t.Backend.Tier,
		Weights:      t.Weights,
		Why:          t.Why,
		Body:         request.Body,
		Price:        t.Price,
		InputMax:     request.InputMax(t.Context),
		ExtrasMax:    request.ExtrasMax(),
		OutputMax:    cmp.Or(request.MaxTokens, t.MaxOutput*request.Choices),
	}

	// Without a body, the record must still tell a download from a deletion, and one id from another.
	if len(request.Body) == 0 {
		call.Body = []byte(ex.r.Method + " " + ex.r.URL.Path)
	}

	call.Parts = request.Parts
	if ex.free != "" {
		call.API = ex.free
		call.Price = &models.Price{}
		call.InputMax = 0
		call.OutputMax = 0
	} else if ex.api == dialect.Embeddings {
		call.OutputMax = 0
	}

	return call
}

// send sends a request and relays its response, which it describes in recorded.
func (g *gateway) send(
	ex *exchange, t *models.Target, out *http.Request, request *dialect.Request, recorded *modelcall.Response,
) *failure {
	response, err := t.Transport.RoundTrip(out)
	if err != nil {
		return &failure{status: http.StatusBadGateway, reason: "failed to connect: " + secret.Mask(err.Error())}
	}
	defer response.Body.Close()

	plain, err := decode(response.Header, response.Body)
	if err != nil {
		return &failure{status: http.StatusBadGateway, reason: "failed to read the response: " + err.Error()}
	}
	defer plain.Close()

	response.Body = plain
	response.Header = filterHeaders(response.Header, "Content-Type", "Retry-After", "X-Should-Retry", "Request-Id",
		"X-Request-Id", "X-Ratelimit-", "Anthropic-", "Openai-", "X-Codex-")

	switch status := response.StatusCode; {
	case status >= http.StatusBadRequest:
		return readFailure(response, t, ex.api)
	case ex.noCalls && status >= http.StatusOK && status < http.StatusMultipleChoices:
		return ex.passUnparsed(response, recorded)
	case status != http.StatusOK:
		// A redirect is not passed on, because the client would follow it with its token.
		return &failure{
			status: http.StatusBadGateway,
			reason: fmt.Sprintf("unexpected response with status %d: check the backend's url", status),
		}
	}

	a, err := dialect.Relay(ex.w, response, request, g.newEvaluator(ex))
	*recorded = modelcall.Response{
		Body:         a.Body,
		InputTokens:  a.Input,
		CachedTokens: a.Cached,
		OutputTokens: a.Output,
		Extras:       a.Extras,
		Estimated:    a.Estimated,
		FirstToken:   a.FirstToken,
		Interrupted:  a.Started && (err != nil || !a.Complete),
		Truncated:    a.Truncated || a.PromptCut || t.MayHaveCut(request.TextBytes(), a.Input+a.Cached),
		BadArguments: a.InvalidCalls > 0,
	}

	// Once the client has a part of the response, no other target can be tried.
	if a.Started || err == nil {
		ex.started = ex.started || a.Started
		return nil
	}

	f := &failure{status: http.StatusBadGateway, reason: err.Error(), body: a.Failure}
	if a.Failure != nil {
		f.header = http.Header{"Content-Type": {"application/json"}}
	}
	return f
}

// readFailure returns the failure for a backend's response with an error status.
func readFailure(response *http.Response, t *models.Target, api dialect.API) *failure {
	status := response.StatusCode
	body, _ := io.ReadAll(io.LimitReader(response.Body, errorBytesMax)) // the status says enough

	// Don't retry without /v1: the backend may have acted on the request despite the 404.
	lacksPath := status == http.StatusNotFound && !bytes.Contains(body, []byte(`"error"`))
	if lacksPath && t.Backend.AssumesVersion(string(api)) {
		const advice = "check the url in models.yaml, or add `api_at_root: true` if the API is not under /v1"
		return &failure{status: status, reason: "status 404: " + advice, body: body}
	}
	return &failure{status: status, reason: fmt.Sprint("status ", status), header: response.Header, body: body}
}

// passUnparsed passes on a reply that is not a model's response.
func (x *exchange) passUnparsed(response *http.Response, recorded *modelcall.Response) *failure {
	body, err := io.ReadAll(io.LimitReader(response.Body, bodyBytesMax+1))
	if err != nil || len(body) > bodyBytesMax {
		reason := fmt.Sprintf("the response was interrupted or exceeds the limit of %d MiB", bodyBytesMax>>20)
		return &failure{status: http.StatusBadGateway, reason: reason}
	}

	recorded.Body = body
	x.writeResponse(response.StatusCode, response.Header, body)
	return nil
}

// buildBackendRequest returns the request to a backend, and the credentials in it. Headers pass only if they are
// listed, because any other may be a credential.
func (g *gateway) buildBackendRequest(
	ex *exchange, t *models.Target, request *dialect.Request,
) (out *http.Request, keys []string, err error) {
	ctx, err := g.contextFor(ex, t)
	if err != nil {
		return nil, nil, err
	}

	endpoint := t.Backend.Endpoint(string(ex.api), ex.r.URL.Path)
	out, err = http.NewRequestWithContext(ctx, ex.r.Method, endpoint, bytes.NewReader(request.Body))
	if err != nil {
		return nil, nil, err
	}
	out.URL.RawQuery = filterQuery(ex.r.URL.Query())

	out.Header = filterHeaders(ex.r.Header, "User-Agent", "Anthropic-Version", "Anthropic-Beta", "Openai-Beta")
	switch {
	case t.Backend.Key == models.Passthrough && t.Backend.Name != ex.token.Passthrough:
		return nil, nil, fmt.Errorf("the client's own credentials are required: "+
			"create a token with `bizra access token --role models --name %s --passthrough %s`",
			ex.token.Agent, t.Backend.Name)
	case t.Backend.Key == models.Passthrough:
		out.Header = filterHeaders(ex.r.Header, "User-Agent", "Authorization", "Api-Key", "Anthropic-", "Openai-",
			"Chatgpt-", "Originator", "Session", "Version", "X-")
	}

	out.Header.Set("Content-Type", "application/json")
	if ex.noModel {
		maps.Copy(out.Header, filterHeaders(ex.r.Header, "Content-Type"))
	}

	// A compressor would hold tokens back until it has enough of them.
	out.Header.Set("Accept-Encoding", "identity")
	out.Close = t.Closes && request.Stream

	secrets, err := t.Backend.Prepare(out, string(ex.api))
	secrets = append(secrets, out.Header.Get("Authorization"), out.Header.Get("X-Api-Key"), out.Header.Get("Api-Key"))
	for _, text := range secrets {
		if key := strings.TrimPrefix(text, "Bearer "); len(key) >= keyBytesMin {
			keys = append(keys, key, url.QueryEscape(key))
		}
	}

	slices.Sort(keys)
	return out, slices.Compact(keys), err
}

// filterQuery returns the parameters of a client that the APIs define. Any other may be a credential.
func filterQuery(query url.Values) string {
	defined := []string{"beta", "api-version", "include", "include[]", "stream", "starting_after"}
	maps.DeleteFunc(query, func(name string, values []string) bool {
		return !slices.Contains(defined, name) || strings.Contains(strings.Join(values, ""), tokenPrefix)
	})
	return query.Encode()
}

// keyBytesMin is the length below which a key is a placeholder, such as "none". Masking it would garble errors.
const keyBytesMin = 8

// filterHeaders returns the headers whose names begin with one of some texts, except those that contain a token of the
// gateway.
func filterHeaders(h http.Header, starts ...string) http.Header {
	kept := http.Header{}
	for name, values := range h {
		listed := slices.ContainsFunc(starts, func(start string) bool { return strings.HasPrefix(name, start) })
		if listed && !strings.Contains(strings.Join(values, ""), tokenPrefix) {
			kept[name] = values
		}
	}
	return kept
}
